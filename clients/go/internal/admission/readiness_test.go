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

// These tests cover ReadyIn and WaitReady. See "Readiness" in docs/internals/protocol.md.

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
// The gate never goes offline by itself, and the test's clock jumps ahead instead of waiting.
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
		// No end of the rejections is known now, so the consumer is told to look again in 0.5 s.
		equal(t, g.ReadyIn(), shortestBackoff)
		// refused makes a call, and checks that the gate rejects it.
		refused(t, background, g)
		// 1234 ms is no multiple of 0.5 s, so only the view can have ended the wait at that moment.
		time.AfterFunc(1234*time.Millisecond, func() { send(t, g, halfOpenView) })
		equal(t, waited(t, g), 1234*time.Millisecond)
		equal(t, g.env.Requester.(*fakeClient).permits.Load(), 0)
		// Discard returns the number of outcomes that wait for a report.
		equal(t, g.Discard(), 1)
	})
}

// Each rejection begins a backoff of 3 s, the view's retry_after_ms. The same view again does not
// end that backoff, but a view that ends the stop does.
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

// A mode still applies after the client has lost the cluster. This one rejects all calls for 90 s.
func TestAModePausesOfflineUntilItsEnd(t *testing.T) {
	inFakeTime(t, `{"admit": "none", "generation": 1, "mode": {"remaining_ms": 90000}}`, func(t *testing.T, g *Gate) {
		g.SetOfflineAt(base.Now())
		equal(t, g.ReadyIn(), 90*time.Second)
		equal(t, waited(t, g), 90*time.Second)
	})
}

// The client is offline, so a breaker in the process admits the probe. A successful probe ends the
// wait at once. A failed one opens that breaker for shortPause (5 s), and not for a whole open
// period, because this process has had only one failure.
func TestTheBackoffOfABreakerEndsWithItsProbe(t *testing.T) {
	for end, expected := range map[outcome.Kind]time.Duration{outcome.Succeeded: 0, outcome.Failed: shortPause} {
		inFakeTime(t, halfOpenView, func(t *testing.T, g *Gate) {
			g.SetOfflineAt(base.Now())
			probe := admitted(t, g)
			equal(t, g.ReadyIn(), 0)
			// A second call is rejected while the probe runs. The backoff is its time to retry.
			equal(t, refused(t, background, g).Retry.pause, g.ReadyIn())
			time.AfterFunc(time.Millisecond, func() { g.End(probe, &outcome.Outcome{Kind: end}) })
			equal(t, waited(t, g), time.Millisecond+expected)
		})
	}
}

// The call is rejected 1 ms before the end of the 60 s open period. The wait lasts only for that 1
// ms, although a backoff would last for at least 0.5 s.
func TestARejectionByAnOpenBreakerDoesNotDelayItsProbe(t *testing.T) {
	inFakeTime(t, openView, func(t *testing.T, g *Gate) {
		g.SetOfflineAt(base.Now())
		time.Sleep(time.Minute - time.Millisecond)
		refused(t, background, g)
		equal(t, waited(t, g), time.Millisecond)
	})
}

// A single circuit goes offline if its requests for permits get no answer. Only a call sends the
// next request. So the circuit must become ready again, even if the client rejects all calls while
// it is offline. offlineRetry (1 s) is the time to retry of those rejections.
func TestACircuitWithoutAnswersAboutPermitsBecomesReady(t *testing.T) {
	inFakeTime(t, halfOpenView, func(t *testing.T, g *Gate) {
		g.env.Settings.OnUnreachable = base.UnreachableReject
		// A request ends without a result, and began long enough ago to take the circuit offline.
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

// A new circuit has no view until a call registers it, so the consumer must make that call. The
// circuit stops being ready when the client goes offline, after UnreachableAfter.
func TestAClientThatRejectsOfflineIsReadyBeforeItsFirstView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		env := newEnvironment(false, io.Discard)
		env.Settings.OnUnreachable = base.UnreachableReject
		g := gateIn(env, "pay")
		equal(t, g.ReadyIn(), 0)
		// ReadyIn has not begun a registration, which would set this time.
		equal(t, g.awaitViewUntil, 0)
		time.Sleep(env.Settings.UnreachableAfter)
		equal(t, g.ReadyIn(), offlineRetry)
	})
}

// The first argument of WaitReady is the caller's context. The second ends when the client closes.
func TestAWaitEndsWithItsContextOrItsClient(t *testing.T) {
	inFakeTime(t, forcedView, func(t *testing.T, g *Gate) {
		// The mode has no end, so the consumer is told to look again in 5 s. The 12 s below outlast
		// two such looks.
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
	// The test holds the lock, so it would hang if ReadyIn or WaitReady needed it.
	g.mu.Lock()
	defer g.mu.Unlock()
	equal(t, testing.AllocsPerRun(100, func() {
		equal(t, g.ReadyIn(), 0)
		must(t, g.WaitReady(background, background))
	}), 0)
}
