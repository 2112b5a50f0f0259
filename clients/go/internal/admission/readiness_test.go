//go:build go1.25

package admission

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// These tests cover ReadyIn and WaitReady, which tell a consumer of a queue when to try its next
// call. An open circuit is ready when its open period ends. A half-open or stopped circuit admits
// some calls, so it is ready until it rejects one. That rejection begins a pause, the backoff.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - stop: an adaptive circuit rejects nearly all calls of the fleet, because its dependency is
//     down.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - offline: the client cannot reach a node that has a quorum.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//   - quorum: a node has a quorum while it is in touch with a majority of the nodes. Only then are
//     its answers sure to be current.
//   - stream: a connection on which a node sends each change of a circuit at once.

const (
	closedView   = `{"admit": "all", "state": "closed", "generation": 1}`
	openView     = `{"admit": "none", "state": "open", "generation": 1, "retry_after_ms": 60000}`
	halfOpenView = `{"admit": "ask", "state": "half_open", "generation": 1}`
	forcedView   = `{"admit": "none", "state": "open", "generation": 1, "mode": {}}`
	// Both views are those of an adaptive circuit that admits a share of 0 of its calls. The first
	// is a stop. The second stands for a limit during an overload, which begins no backoff.
	stoppedView = `{"admit": "all", "state": "closed", "generation": 1, "shedding": {"share": 0},
		"rejection": {"down": true, "retry_after_ms": 3000}}`
	limitedView = `{"admit": "all", "state": "closed", "generation": 1, "shedding": {"share": 0},
		"rejection": {"retry_after_ms": 3000}}`
)

// inFakeTime gives a test a gate that has got this view from a stream.
func inFakeTime(t *testing.T, view string, test func(t *testing.T, g *Gate)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := gateIn(newEnvironment(false, io.Discard), "pay")
		send(t, g, view)
		g.SetOfflineAt(base.Never)
		test(t, g)
		time.Sleep(time.Hour) // The log of rejections ends its goroutine.
	})
}

func send(t *testing.T, g *Gate, view string) {
	t.Helper()
	var message base.CircuitView
	must(t, json.Unmarshal([]byte(view), &message))
	g.OnView(&message, true)
}

// waited is the time that WaitReady takes.
func waited(t *testing.T, g *Gate) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(background, time.Hour)
	defer cancel()
	began := time.Now()
	must(t, g.WaitReady(ctx, background))
	return time.Since(began)
}

// After the open period, the view still rejects calls, so the wait lasts until the next view.
// Waiting asks for no permit, and only the one rejected call is counted.
func TestAnOpenViewIsNotReadyUntilTheNextOne(t *testing.T) {
	inFakeTime(t, openView, func(t *testing.T, g *Gate) {
		equal(t, g.ReadyIn(), time.Minute)
		time.Sleep(time.Minute)
		equal(t, g.ReadyIn(), shortestBackoff)
		refused(t, background, g)
		time.AfterFunc(1234*time.Millisecond, func() { send(t, g, halfOpenView) })
		equal(t, waited(t, g), 1234*time.Millisecond)
		equal(t, g.env.Requester.(*fakeClient).permits.Load(), 0)
		equal(t, g.Discard(), 1)
	})
}

func TestAStopBacksOffAfterEachRejection(t *testing.T) {
	inFakeTime(t, stoppedView, func(t *testing.T, g *Gate) {
		for range 2 {
			equal(t, g.ReadyIn(), 0)
			refused(t, background, g)
			send(t, g, stoppedView)
			equal(t, waited(t, g), 3*time.Second)
		}
		refused(t, background, g)
		time.AfterFunc(time.Second, func() { send(t, g, limitedView) })
		equal(t, waited(t, g), time.Second)
		refused(t, background, g)
		equal(t, g.ReadyIn(), 0)
		// Neither the earlier stop nor the limit has left a backoff.
		send(t, g, stoppedView)
		equal(t, g.ReadyIn(), 0)
	})
}

// The client goes offline after 3 s. If it is set to allow all calls then, the wait ends. If it
// decides with a breaker of its own, that breaker stays open until the view's 60 s have passed.
func TestAWaitEndsWhenTheClientGoesOffline(t *testing.T) {
	for choice, expected := range map[base.Unreachable]time.Duration{
		base.UnreachableAllow: 3 * time.Second, base.UnreachableLocal: time.Minute,
	} {
		inFakeTime(t, openView, func(t *testing.T, g *Gate) {
			g.env.Settings.OnUnreachable = choice
			g.SetOfflineAt(base.Now().Add(3 * time.Second))
			equal(t, waited(t, g), expected)
		})
	}
}

func TestAModePausesOfflineUntilItsEnd(t *testing.T) {
	inFakeTime(t, `{"admit": "none", "generation": 1, "mode": {"remaining_ms": 90000}}`, func(t *testing.T, g *Gate) {
		g.SetOfflineAt(base.Now())
		equal(t, g.ReadyIn(), 90*time.Second)
		equal(t, waited(t, g), 90*time.Second)
	})
}

// The client is offline, so a breaker in the process admits the probe. A successful probe ends the
// wait at once. A failed one opens that breaker for shortPause.
func TestTheBackoffOfABreakerEndsWithItsProbe(t *testing.T) {
	for end, expected := range map[outcome.Kind]time.Duration{outcome.Succeeded: 0, outcome.Failed: shortPause} {
		inFakeTime(t, halfOpenView, func(t *testing.T, g *Gate) {
			g.SetOfflineAt(base.Now())
			probe := admitted(t, g)
			equal(t, g.ReadyIn(), 0)
			equal(t, refused(t, background, g).Retry.pause, g.ReadyIn())
			time.AfterFunc(time.Millisecond, func() { g.End(probe, outcome.Outcome{Kind: end}) })
			equal(t, waited(t, g), time.Millisecond+expected)
		})
	}
}

func TestARejectionByAnOpenBreakerDoesNotDelayItsProbe(t *testing.T) {
	inFakeTime(t, openView, func(t *testing.T, g *Gate) {
		g.SetOfflineAt(base.Now())
		time.Sleep(time.Minute - time.Millisecond)
		refused(t, background, g)
		equal(t, waited(t, g), time.Millisecond)
	})
}

func TestACircuitWithoutAnswersAboutPermitsBecomesReady(t *testing.T) {
	inFakeTime(t, halfOpenView, func(t *testing.T, g *Gate) {
		g.env.Settings.OnUnreachable = base.UnreachableReject
		g.OnPermitAnswer(background, PermitAnswer{AskedAt: base.Now().Add(-g.env.Settings.UnreachableAfter)})
		equal(t, g.ReadyIn(), 0)
		equal(t, refused(t, background, g).Cause, causeOffline)
		equal(t, waited(t, g), offlineRetry)
		// Now the whole client is offline. Only a new view can end the rejections, and a call
		// cannot, so the circuit does not become ready by itself.
		g.SetOfflineAt(base.Now())
		time.Sleep(time.Minute)
		equal(t, g.ReadyIn(), offlineRetry)
	})
}

func TestAClientThatRejectsOfflineIsReadyBeforeItsFirstView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := newEnvironment(false, io.Discard)
		env.Settings.OnUnreachable = base.UnreachableReject
		g := gateIn(env, "pay")
		equal(t, g.ReadyIn(), 0)
		equal(t, g.awaitViewUntil, 0)
		time.Sleep(env.Settings.UnreachableAfter)
		equal(t, g.ReadyIn(), offlineRetry)
	})
}

func TestAWaitEndsWithItsContextOrItsClient(t *testing.T) {
	inFakeTime(t, forcedView, func(t *testing.T, g *Gate) {
		equal(t, g.ReadyIn(), longestBackoff)
		short, cancel := context.WithTimeout(background, 12*time.Second)
		defer cancel()
		began := time.Now()
		equal(t, errors.Is(g.WaitReady(background, short), base.ErrClosed), true)
		equal(t, time.Since(began), 12*time.Second)
		equal(t, g.WaitReady(short, background), context.DeadlineExceeded)
		// A loop of a consumer must end with its context, also if the circuit is healthy.
		send(t, g, closedView)
		equal(t, g.WaitReady(short, background), context.DeadlineExceeded)
		must(t, g.WaitReady(background, short))
	})
}

func TestTheQuestionsOfAHealthyCircuitNeedNoLockAndNoMemory(t *testing.T) {
	g := streamedGate(base.CircuitView{Admit: base.AdmitAll, State: base.StateClosed, Generation: 1})
	g.mu.Lock()
	defer g.mu.Unlock()
	equal(t, testing.AllocsPerRun(100, func() {
		equal(t, g.ReadyIn(), 0)
		must(t, g.WaitReady(background, background))
	}), 0)
}
