package brama

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// These helpers are for tests of timeouts that need real timers. With them, a busy machine changes
// no result: a timeout would be ignored after a stall, and a late call would not begin.

// openedByATimeout is a standalone circuit that only a timeout opens. Its client finds no stall.
func openedByATimeout(t *testing.T, timeout time.Duration) *Circuit {
	circuit := standalone(t, Settings{Timeout: timeout, Policy: Policy{MaxAttempts: Off, Classes: map[string]int{"timeout": 1}}})
	private[base.Stalls](circuit.client.runtime, "stalls").Stop()
	return circuit
}

// inTime is a context whose deadline has not passed when the call begins, which is its first Err.
type inTime struct {
	context.Context
	hasBegun atomic.Bool
}

func (c *inTime) Err() error {
	if !c.hasBegun.Swap(true) {
		return nil
	}
	return c.Context.Err()
}

// beginsInTime gives each request such a context.
type beginsInTime struct{ *Transport }

func (b beginsInTime) RoundTrip(request *http.Request) (*http.Response, error) {
	return b.Transport.RoundTrip(request.WithContext(&inTime{Context: request.Context()}))
}

func TestTheContextOfATimeoutIsRightHoweverLateItIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		circuit, deadline := standalone(t, Settings{Timeout: time.Minute}), time.Now().Add(time.Minute)
		parent, cancel := context.WithCancelCause(context.WithValue(background, t, 7))
		ended, _ := circuit.Allow(background)
		expired, _ := circuit.Allow(background)
		watched, _ := circuit.Allow(background)
		cancelled, _ := circuit.Allow(parent)
		child, stop := context.WithCancel(watched.Context())
		defer stop()
		equal(t, cancelled.Context().Value(t), 7)
		ended.Done(nil)
		cancel(errBoom)
		time.Sleep(time.Hour)
		equal(t, child.Err(), context.DeadlineExceeded)
		for call, cause := range map[*Call]error{&ended: context.Canceled, &expired: context.DeadlineExceeded, &cancelled: errBoom} {
			<-call.Context().Done()
			found, _ := call.Context().Deadline()
			equal(t, found.Equal(deadline), true)
			equal(t, context.Cause(call.Context()), cause)
		}
		equal(t, status(t, circuit).Totals, Totals{Successes: 1, Failures: 2})
	})
}

func TestEachTimeoutOfACircuitCountsAtItsOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := standalone(t, Settings{Policy: Policy{MaxAttempts: Off}}).client
		var circuit *Circuit
		var calls [5]Call
		for index, seconds := range []time.Duration{3, 1, 5, 2, 4} {
			circuit = client.MustCircuit(Settings{Name: "pay", Timeout: seconds * time.Second})
			calls[index], _ = circuit.Allow(background)
		}
		calls[0].Done(nil)
		for _, failures := range []uint64{1, 2, 2, 3, 4} {
			time.Sleep(time.Second)
			synctest.Wait()
			equal(t, status(t, circuit).Totals, Totals{Successes: 1, Failures: failures})
		}
		equal(t, len(circuit.shared.timeouts.running), 0)
	})
}

// The flushes make the circuit idle again and again while calls begin.
func TestTotalsAreExactWhileAnAdaptiveCircuitKeepsBecomingIdle(t *testing.T) {
	circuit := connected(t, Settings{Policy: Policy{Adaptive: On}, Timeout: time.Hour})
	var group sync.WaitGroup
	var failed atomic.Bool
	for range 8 {
		group.Go(func() {
			for range 20 {
				markedOf(circuit, 100)
				if errors.Join(circuit.client.Flush(background), circuit.client.Flush(background)) != nil {
					failed.Store(true)
				}
			}
		})
	}
	group.Wait()
	equal(t, failed.Load(), false)
	equal(t, status(t, circuit).Totals, Totals{Successes: 16_000})
	eventually(t, "an idle circuit", func() bool { return !private[atomic.Bool](circuit.gate, "isActive").Load() })
	must(t, circuit.Do(background, succeed))
	equal(t, status(t, circuit).Totals, Totals{Successes: 16_001})
}
