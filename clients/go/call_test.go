package brama

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

func TestHowCallsCount(t *testing.T) {
	settings := Settings{
		IsSuccessful: func(err error) bool { return err == nil || errors.Is(err, os.ErrNotExist) },
		IsExcluded:   func(err error) bool { return errors.Is(err, os.ErrInvalid) },
		Policy:       Policy{Classes: map[string]int{"404": Ignored}},
	}
	returns := func(err error) func(context.CancelCauseFunc) error {
		return func(context.CancelCauseFunc) error { return err }
	}
	cancels := func(cause, err error) func(context.CancelCauseFunc) error {
		return func(cancel context.CancelCauseFunc) error {
			cancel(cause)
			return err
		}
	}
	for title, c := range map[string]struct {
		work     func(context.CancelCauseFunc) error
		expected Totals
	}{
		"nil":                           {returns(nil), Totals{Successes: 1}},
		"an error":                      {returns(errBoom), Totals{Failures: 1}},
		"a successful error":            {returns(os.ErrNotExist), Totals{Successes: 1}},
		"an excluded error":             {returns(os.ErrInvalid), Totals{Ignored: 1}},
		"an ignored class":              {returns(&StatusError{404}), Totals{Ignored: 1}},
		"another rejection":             {returns(fmt.Errorf("inner: %w", &RejectedError{})), Totals{Ignored: 1}},
		"cancelled":                     {cancels(nil, context.Canceled), Totals{Ignored: 1}},
		"cancelled, with its own error": {cancels(nil, errBoom), Totals{Ignored: 1}},
		"cancelled, but done":           {cancels(nil, nil), Totals{Successes: 1}},
		"cancelled by another context":  {returns(context.Canceled), Totals{Ignored: 1}},
		"cancelled after a deadline":    {cancels(nil, context.DeadlineExceeded), Totals{Failures: 1}},
		"cancelled because of one":      {cancels(context.DeadlineExceeded, context.Canceled), Totals{Failures: 1}},
	} {
		t.Run(title, func(t *testing.T) {
			circuit := standalone(t, settings)
			ctx, cancel := context.WithCancelCause(background)
			defer cancel(nil)
			var returned error
			result, err := Execute(ctx, circuit, func(context.Context) (int, error) {
				returned = c.work(cancel)
				return 7, returned
			})
			equal(t, result, 7)
			equal(t, err, returned)
			equal(t, status(t, circuit).Totals, c.expected)
		})
	}
}

func TestAPassedDeadlineIsAFailureOfTheClassTimeout(t *testing.T) {
	circuit := openedByATimeout(t, 0)
	ctx, cancel := context.WithTimeout(background, 10*time.Millisecond)
	defer cancel()
	circuit.Do(&inTime{Context: ctx}, func(ctx context.Context) error {
		<-ctx.Done()
		return errBoom
	})
	equal(t, status(t, circuit).Totals, Totals{Failures: 1})
	equal(t, circuit.State(), StateOpen)
}

func TestACallWithAnEndedContextIsNotMade(t *testing.T) {
	circuit := standalone(t, Settings{})
	ctx, cancel := context.WithCancel(background)
	cancel()
	matches(t, circuit.Do(ctx, fail), context.Canceled)
	equal(t, status(t, circuit).Totals, Totals{})
}

func TestAPanicIsAFailureAndPassesThrough(t *testing.T) {
	circuit := standalone(t, Settings{})
	defer func() {
		equal(t, recover(), any("bang"))
		equal(t, status(t, circuit).Totals, Totals{Failures: 1})
	}()
	Execute(background, circuit, func(context.Context) (int, error) { panic("bang") })
}

func TestOnlyTheFirstEndOfACallCounts(t *testing.T) {
	circuit := standalone(t, Settings{})
	call, err := circuit.Allow(background)
	must(t, err)
	call.Done(errBoom)
	call.Done(nil)
	call.Ignore()
	equal(t, status(t, circuit).Totals, Totals{Failures: 1})
}

func TestRejections(t *testing.T) {
	circuit := standalone(t, Settings{Policy: Policy{MaxAttempts: 1, Expiry: time.Hour}})
	circuit.Do(background, func(context.Context) error { return &Failure{Reason: "down: password=hunter2"} })
	err := circuit.Do(background, succeed)
	matches(t, err, ErrRejected)
	matches(t, err, ErrOpenState)
	equal(t, errors.Is(err, ErrTooManyRequests), false)
	equal(t, err.Error(), "brama: the circuit pay (open) rejected the call")

	reason, err := ExecuteWithFallback(background, circuit,
		func(context.Context) (string, error) { return "called", nil },
		func(_ context.Context, rejected *RejectedError) (string, error) {
			wait, ok := rejected.RetryAfter()
			equal(t, ok && wait > 50*time.Minute && wait <= time.Hour, true)
			return rejected.Reason, nil
		})
	must(t, err)
	equal(t, reason, "down: password=***")

	must(t, circuit.Open(background, "", Never))
	_, ok := circuit.Do(background, succeed).(*RejectedError).RetryAfter()
	equal(t, ok, false)
}

func TestALocalBreakerAnnouncesItsChangesInOrder(t *testing.T) {
	changes, events := make(chan string, 10), make(chan Event, 10)
	circuit := standalone(t, Settings{
		Policy: Policy{MaxAttempts: 1, Expiry: time.Millisecond},
		OnStateChange: func(name string, from, to State) {
			changes <- fmt.Sprint(name, " ", from, " ", to)
			panic("a callback must not end the goroutine")
		},
	})
	_, err := circuit.client.Subscribe(background, Filter{Types: []string{"circuit_closed"}}, func(e Event) { events <- e })
	must(t, err)
	late, err := circuit.Allow(background)
	must(t, err)
	circuit.Do(background, fail)
	eventually(t, "the expiry", func() bool { return circuit.State() == StateHalfOpen })
	probe, err := circuit.Allow(background)
	must(t, err)
	matches(t, circuit.Do(background, succeed), ErrTooManyRequests)
	probe.Done(nil)
	late.Done(errBoom)

	equal(t, circuit.State(), StateClosed)
	for _, expected := range []string{"pay closed open", "pay open half_open", "pay half_open closed"} {
		equal(t, receive(t, changes), expected)
	}
	equal(t, receive(t, events).PreviousState, StateHalfOpen)
}

func TestAGuardedCallAllocatesNothing(t *testing.T) {
	for title, c := range map[string]struct {
		policy Policy
		err    error
		open   bool
	}{
		"success":      {},
		"with a rate":  {policy: Policy{FailureRateThreshold: 0.5, Window: time.Hour}},
		"with a limit": {policy: Policy{SlowCallDuration: time.Hour}},
		"failure":      {policy: Policy{MaxAttempts: Off}, err: errBoom},
		"cancelled":    {err: context.Canceled},
		"rejected":     {policy: Policy{Expiry: Never}, open: true},
	} {
		for place, newCircuit := range map[string]func(testing.TB, Settings) *Circuit{"alone": standalone, "cluster": connected} {
			t.Run(title+"/"+place, func(t *testing.T) {
				circuit := newCircuit(t, Settings{Policy: c.policy})
				if c.open {
					must(t, circuit.Open(background, "test", 0))
				}
				ctx, cancel := context.WithCancel(background)
				defer cancel()
				// The result is rounded down. So many runs hide what a report allocates meanwhile.
				equal(t, testing.AllocsPerRun(5000, func() {
					amount := 7
					Execute(ctx, circuit, func(context.Context) (int, error) { return amount, c.err })
					if call, err := circuit.Allow(ctx); err == nil {
						call.Done(c.err)
					}
				}), 0)
			})
		}
	}
}
