package brama

import (
	"context"
	"sync"
	"testing"
	"time"
)

func aloneAndConnected(t *testing.T, test func(*testing.T, *Circuit)) {
	for place, newCircuit := range map[string]func(testing.TB, Settings) *Circuit{"alone": standalone, "cluster": connected} {
		t.Run(place, func(t *testing.T) {
			circuit := newCircuit(t, Settings{Policy: Policy{HalfOpenSuccesses: 2}})
			halfOpen(t, circuit)
			test(t, circuit)
		})
	}
}

// together runs work in several goroutines, as an errgroup does.
func together(count int, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(background)
	defer cancel(nil)
	var group sync.WaitGroup
	for range count {
		group.Add(1)
		go func() {
			defer group.Done()
			if err := work(ctx); err != nil {
				cancel(err)
			}
		}()
	}
	group.Wait()
	return context.Cause(ctx)
}

func TestCallsThatCancelEachOtherRecover(t *testing.T) {
	aloneAndConnected(t, func(t *testing.T, circuit *Circuit) {
		eventually(t, "a group without a rejection", func() bool {
			return nil == together(3, func(ctx context.Context) error {
				return circuit.Do(ctx, func(ctx context.Context) error {
					sleep(ctx, 200*time.Millisecond, nil)
					return context.Cause(ctx)
				})
			})
		})
		equal(t, status(t, circuit).State, StateClosed)
	})
}

func TestProbesThatRunTogetherAreOneLateRoundUntilAClosing(t *testing.T) {
	circuit := standalone(t, Settings{})
	halfOpen(t, circuit)
	g, probes, rounds := circuit.gate, probes{}, 0
	g.update(func(now instant) {
		running := []*grant{{}, {}, {}}
		for _, probe := range running {
			g.startProbe(background, probes.begin(probe, now), false)
		}
		probes.detains(now, true)
		for _, probe := range running {
			g.endProbe(probe, &outcome{kind: ignored, cancelled: true})
		}
		rounds = g.lateRounds
	})
	equal(t, rounds, 1)
	must(t, circuit.Reset(background, "test"))
	equal(t, g.lateRounds, 0)
}

func TestOnlySiblingsWaitAndOnlyUntilTheAnswer(t *testing.T) {
	probes := probes{siblingsWait: true}
	probe := probes.begin(&grant{permit: "a"}, 0)
	equal(t, probes.detains(instant(siblingAge), true), false)
	probes.onSent()
	probes.end(probe, &outcome{kind: succeeded})
	equal(t, !probes.onReported() && probes.detains(instant(siblingAge)-1, true), true)
	probes.onSent()
	equal(t, probes.onReported() && !probes.detains(0, true), true)
}

func TestParallelCallsGetAllPermits(t *testing.T) {
	circuit := connected(t, Settings{Policy: Policy{HalfOpenMaxProbes: 8, ProbeTimeout: time.Hour}})
	halfOpen(t, circuit)
	allow := func(ctx context.Context) error {
		_, err := circuit.Allow(ctx)
		return err
	}
	must(t, together(8, allow))
	matches(t, allow(background), ErrTooManyRequests)
}

func TestCallsInsideAProbeRecoverWithoutItsContext(t *testing.T) {
	aloneAndConnected(t, func(t *testing.T, circuit *Circuit) {
		eventually(t, "the closed circuit", func() bool {
			if outer, err := circuit.Allow(background); err == nil {
				outer.Done(circuit.Do(background, succeed))
			}
			return status(t, circuit).State == StateClosed
		})
	})
}

func TestTheLateSuccessOfALocalProbeCountsOnlyInItsHalfOpenPeriod(t *testing.T) {
	circuit := standalone(t, Settings{})
	allow := func() Call {
		call, err := circuit.Allow(background)
		must(t, err)
		return call
	}
	halfOpen(t, circuit)
	earlier := allow()
	halfOpen(t, circuit)
	late := allow()
	circuit.gate.update(func(now instant) { circuit.gate.breaker.retryAt = now })
	allow()
	earlier.Done(nil)
	equal(t, circuit.State(), StateHalfOpen)
	late.Done(nil)
	equal(t, circuit.State(), StateClosed)
}
