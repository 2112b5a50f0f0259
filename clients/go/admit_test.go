package brama

import (
	"context"
	"errors"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// recorded sends the outcome of each call to the channel.
func recorded(config Config) (Config, chan Outcome) {
	outcomes := make(chan Outcome, 100)
	config.OnCall = func(_ *Circuit, outcome Outcome, _ time.Duration) { outcomes <- outcome }
	return config, outcomes
}

func TestATimeoutAfterAWaitForAHangingNodeIsIgnored(t *testing.T) {
	config, outcomes := recorded(muteConfig(t))
	config.AcquireTimeout, config.UnreachableAfter = time.Minute, time.Hour
	circuit := newClient(t, config).MustCircuit(Settings{Name: "pay"})
	ctx, cancel := context.WithTimeout(background, 5*time.Second)
	defer cancel()
	late := &Failure{Err: errBoom, Class: "timeout"}
	matches(t, circuit.Do(ctx, func(context.Context) error { return late }), errBoom)
	equal(t, receive(t, outcomes), OutcomeIgnored)
}

func TestACallerCanLeaveWhileItWaits(t *testing.T) {
	config := muteConfig(t)
	config.AcquireTimeout, config.UnreachableAfter = time.Minute, time.Hour
	circuit := newClient(t, config).MustCircuit(Settings{Name: "pay"})
	ctx, cancel := context.WithCancel(background)
	defer time.AfterFunc(10*time.Millisecond, cancel).Stop()
	matches(t, circuit.Do(ctx, succeed), context.Canceled)
}

func TestNothingWaitsWhileAllNodesRefuse(t *testing.T) {
	config, began := unreachableConfig(t), time.Now()
	config.Endpoints = append(config.Endpoints, unreachableConfig(t).Endpoints...)
	config.AcquireTimeout, config.Timeout, config.UnreachableAfter = time.Minute, time.Minute, time.Hour
	client := newClient(t, config)
	must(t, client.MustCircuit(Settings{Name: "pay"}).Do(background, succeed))
	err := client.Close(background)
	matches(t, err, ErrDropped)
	matches(t, err, context.DeadlineExceeded)
	equal(t, errors.As(err, new(*ClusterError)), true)
	equal(t, time.Since(began) < time.Minute, true)
	equal(t, client.Health().Dropped, 1)
}

// outOfTime has no time left, and never ends.
type outOfTime struct{ context.Context }

func (outOfTime) Deadline() (time.Time, bool) { return time.Now(), true }

func halfOpen(t *testing.T, circuit *Circuit) {
	must(t, circuit.Open(background, "test", time.Millisecond))
	eventually(t, "the expiry", func() bool { return circuit.State() == StateHalfOpen })
}

func TestTheNextCallTakesAPermitThatComesLate(t *testing.T) {
	circuit := connected(t, Settings{})
	halfOpen(t, circuit)
	matches(t, circuit.Do(outOfTime{background}, succeed), ErrTooManyRequests)
	eventually(t, "a probe", func() bool { return circuit.Do(outOfTime{background}, succeed) == nil })
	equal(t, status(t, circuit).State, StateClosed)
}

func TestCloseReturnsAPermitThatNoCallHasTaken(t *testing.T) {
	first := connected(t, Settings{Policy: Policy{ProbeTimeout: time.Hour}})
	halfOpen(t, first)
	matches(t, first.Do(outOfTime{background}, succeed), ErrTooManyRequests)
	must(t, first.client.Close(background))
	second := connected(t, Settings{Name: first.Name()})
	equal(t, status(t, second).Totals.Ignored, 1)
	must(t, second.Do(background, succeed))
}

func TestAStallExcusesTimeoutsOnly(t *testing.T) {
	for place, newCircuit := range map[string]func(testing.TB, Settings) *Circuit{"alone": standalone, "cluster": connected} {
		t.Run(place, func(t *testing.T) {
			circuit := newCircuit(t, Settings{})
			for _, err := range []error{context.DeadlineExceeded, errBoom} {
				circuit.Do(background, func(context.Context) error {
					stall(circuit, time.Second)
					return err
				})
			}
			equal(t, status(t, circuit).Totals, Totals{Failures: 1, Ignored: 1})
		})
	}
}

func TestCallsInsideAProbeShareIt(t *testing.T) {
	inGoroutine := func(ctx context.Context, circuit *Circuit) error {
		result := make(chan error)
		go func() { result <- circuit.Do(ctx, succeed) }()
		return <-result
	}
	for place, newCircuit := range map[string]func(testing.TB, Settings) *Circuit{"alone": standalone, "cluster": connected} {
		t.Run(place, func(t *testing.T) {
			circuit := newCircuit(t, Settings{})
			halfOpen(t, circuit)
			var inside context.Context
			must(t, circuit.Do(background, func(ctx context.Context) error {
				inside = ctx
				matches(t, circuit.Do(ctx, fail), errBoom)
				matches(t, inGoroutine(background, circuit), ErrTooManyRequests)
				return errors.Join(inGoroutine(ctx, circuit), circuit.Do(background, succeed))
			}))
			found := status(t, circuit)
			equal(t, found.State, StateClosed)
			equal(t, found.Totals, Totals{Successes: 3, Failures: 1, Rejected: 1})

			must(t, circuit.Open(background, "test", Never))
			matches(t, circuit.Do(inside, succeed), ErrOpenState)
		})
	}
}

func TestSheddingAdmitsItsShareWhileTheClientIsOnline(t *testing.T) {
	config := muteConfig(t)
	config.UnreachableAfter = time.Hour
	circuit := newClient(t, config).MustCircuit(Settings{Name: "pay"})
	message := base.CircuitView{Admit: base.AdmitAll, State: base.StateClosed, Generation: 1, Shedding: &base.Shedding{Share: 0.25, Reason: "overload"}}
	message.Ramp.Total, message.Ramp.Min = 3_600_000, 0.25
	circuit.gate.OnView(&message, true)
	admitted := func() (count int) {
		for range 4000 {
			if rejection, ok := circuit.Do(background, succeed).(*RejectedError); ok {
				wait, _ := rejection.RetryAfter()
				equal(t, rejection.Reason == "overload" && wait == 100*time.Millisecond, true)
			} else {
				count++
			}
		}
		return count
	}
	count := admitted()
	equal(t, count > 800 && count < 1200, true)
	circuit.gate.SetOfflineAt(0)
	equal(t, admitted(), 4000)
}
