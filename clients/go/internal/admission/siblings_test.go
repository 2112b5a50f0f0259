package admission

import (
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// See "Siblings" in docs/internals/protocol.md.

func TestASiblingThatCannotWaitIsOverdueAtOnce(t *testing.T) {
	g, probes := standaloneGate(), probes{siblingsWait: true}
	probes.begin(&grant{}, 0)
	for passed := range maxOverdue + 1 {
		granted, until := g.decideBesideProbe(&probes, 1, &caller{overdueAt: base.Never, giveUpAt: base.Never}, false)
		equal(t, granted != nil, passed < maxOverdue)
		equal(t, until, 0)
	}
}

// Once siblings wait, they also wait in later half-open periods. waitAfterPauses opens the breaker
// twice, makes it half-open, and says whether they do.
func TestTheRuleForSiblingsLastsUntilTheBreakerCloses(t *testing.T) {
	var b offlineBreaker
	waitAfterPauses := func() bool {
		b.inherit("a failed probe", 1)
		b.inherit("the next pause", 1)
		b.advance(1)
		return b.probes.siblingsWait
	}
	equal(t, waitAfterPauses(), false)
	b.probes.siblingsWait = true
	equal(t, waitAfterPauses(), true)
	b.close()
	equal(t, waitAfterPauses(), false)
}

func TestProbesThatRunTogetherAreOneLateRoundUntilAClosing(t *testing.T) {
	g, probes, rounds := halfOpenAlone(t, standaloneGate()), probes{}, 0
	g.update(func(now base.Instant) {
		running := []*grant{{}, {}, {}}
		for _, probe := range running {
			g.startProbe(background, probes.begin(probe, now), false)
		}
		probes.detains(now, true)
		for _, probe := range running {
			g.endProbe(probe, &outcome.Outcome{Kind: outcome.Ignored, Cancelled: true})
		}
		rounds = g.lateRounds
	})
	equal(t, rounds, 1)
	g.ResetAlone()
	equal(t, g.lateRounds, 0)
}

// A call is a sibling if it asks less than siblingAge after the probe began. It waits until the
// cluster has answered the report with the probe's outcome. The first report here leaves while the
// probe still runs, so its answer does not end the wait.
func TestOnlySiblingsWaitAndOnlyUntilTheAnswer(t *testing.T) {
	probes := probes{siblingsWait: true}
	probe := probes.begin(&grant{permit: "a"}, 0)
	equal(t, probes.detains(base.Instant(siblingAge), true), false)
	probes.onSent()
	probes.end(probe, &outcome.Outcome{Kind: outcome.Succeeded})
	equal(t, !probes.onReported() && probes.detains(base.Instant(siblingAge)-1, true), true)
	probes.onSent()
	equal(t, probes.onReported() && !probes.detains(0, true), true)
}

// earlier is a probe of a previous half-open period, so its success must not close the breaker.
// late is a probe of the current period. Its success closes the breaker, although late has run for
// so long that another probe was admitted.
func TestTheLateSuccessOfALocalProbeCountsOnlyInItsHalfOpenPeriod(t *testing.T) {
	g := standaloneGate()
	earlier := admitted(t, halfOpenAlone(t, g))
	late := admitted(t, halfOpenAlone(t, g))
	g.update(func(now base.Instant) { g.breaker.retryAt = now })
	admitted(t, g)
	g.End(earlier, &outcome.Outcome{Kind: outcome.Succeeded})
	equal(t, g.CurrentState(), base.StateHalfOpen)
	g.End(late, &outcome.Outcome{Kind: outcome.Succeeded})
	equal(t, g.CurrentState(), base.StateClosed)
}
