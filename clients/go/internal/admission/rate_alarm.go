package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file sends the regular report early when the calls of this process reach the policy's
// failure rate. The cluster computes rates only from regular reports, so it would otherwise open
// the circuit up to one report interval later than a local breaker. See "When to report" in
// docs/internals/protocol.md.

// The least time between two reports that the own rate causes.
const rateReportGap = 100 * time.Millisecond

// checkRateAlarm asks for a report if the recent calls reach the rate. The cluster then decides.
func (g *Gate) checkRateAlarm(now base.Instant) {
	// If rateReportAt is in the future, a report is planned already.
	if g.watchesRate() && now >= g.rateReportAt && g.recent.reachesRate(&g.view.offline, now) {
		g.rateReportAt = max(now, g.rateReportAt.Add(rateReportGap))
		time.AfterFunc(g.rateReportAt.Since(now), func() { g.env.Reporter.FlushEarly(g, Urgent|Regular) })
	}
}

func (g *Gate) watchesRate() bool { return g.report.Rates && g.view.offline.Rate > 0 }

// isFailing reports whether the own rate is reached, perhaps with too few calls. Even a success can
// then open the circuit, by completing the minimum.
func (g *Gate) isFailing(now base.Instant) (failing bool) {
	if g.watchesRate() {
		failing, _ = g.recent.evaluate(&g.view.offline, now)
	}
	return failing
}
