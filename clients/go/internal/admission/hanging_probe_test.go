package admission

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// These tests cover the calls beside a probe that never ends. See "Siblings" in
// docs/internals/protocol.md.

// besideAHangingProbe runs the test in fake time, with a probe of the offline breaker and with one
// that has a permit. The probe has just begun, and siblings are set to wait.
func besideAHangingProbe(t *testing.T, test func(t *testing.T, g *Gate)) {
	for title, newGate := range map[string]func(*testing.T) *Gate{
		"alone": func(t *testing.T) *Gate { return halfOpenAlone(t, standaloneGate()) },
		"cluster": func(*testing.T) *Gate {
			return streamedGate(base.CircuitView{Admit: base.AdmitAsk, State: base.StateHalfOpen, Generation: 1})
		},
	} {
		t.Run(title, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGate(t)
				probe := admitted(t, g)
				g.update(func(base.Instant) { probe.period.siblingsWait = true })
				test(t, g)
				time.Sleep(time.Hour) // The log of rejections ends its goroutine.
			})
		})
	}
}

func TestOnlyEightOverdueSiblingsPassBesideAHangingProbe(t *testing.T) {
	besideAHangingProbe(t, func(t *testing.T, g *Gate) {
		// callWithInner makes a call, and a second call inside it. If the outer call is admitted,
		// the inner one must be too. So only a rejection of the inner call is an error.
		var passed atomic.Int64
		callWithInner := func() error {
			ctx, cancel := context.WithTimeout(background, time.Second)
			defer cancel()
			var outer Ticket
			if g.Admit(ctx, &outer, 0) != nil {
				return nil
			}
			defer g.End(&outer, &outcome.Outcome{Kind: outcome.Ignored})
			passed.Add(1)
			var inner Ticket
			err := g.Admit(context.WithoutCancel(outer.Context(ctx)), &inner, 0)
			if err == nil {
				g.End(&inner, &outcome.Outcome{Kind: outcome.Succeeded})
			}
			return err
		}
		results := make(chan error, 30)
		for range cap(results) {
			go func() { results <- callWithInner() }()
		}
		for range cap(results) {
			must(t, <-results)
		}
		equal(t, passed.Load(), maxOverdue)
		equal(t, g.CurrentState(), base.StateHalfOpen)
	})
}

func TestLaterCallsDoNotPassBesideAHangingProbe(t *testing.T) {
	besideAHangingProbe(t, func(t *testing.T, g *Gate) {
		time.Sleep(siblingAge)
		late, cancel := context.WithDeadline(background, time.Now())
		defer cancel()
		equal(t, refused(t, background, g).Cause, causeHalfOpen)
		equal(t, refused(t, late, g).Cause, causeHalfOpen)
	})
}
