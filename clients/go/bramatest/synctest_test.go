package bramatest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	brama "brama.example/brama.git/clients/go"
)

func TestARateOpensAndExpiresInFakeTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var states []brama.State
		circuit, began := NewClient(t).MustCircuit(brama.Settings{
			Name: "pay", Policy: brama.Policy{FailureRateThreshold: 0.5, MinimumCalls: 2, Expiry: time.Hour},
			OnStateChange: func(_ string, _, to brama.State) { states = append(states, to) },
		}), time.Now()
		call := func(err error) error { return circuit.Do(t.Context(), func(context.Context) error { return err }) }
		call(nil)
		call(errors.New("boom"))
		if err := call(nil); !errors.Is(err, brama.ErrOpenState) || time.Since(began) != 0 {
			t.Fatal(err, time.Since(began))
		}
		time.Sleep(time.Hour)
		err := call(nil)
		synctest.Wait()
		if err != nil || !slices.Equal(states, []brama.State{brama.StateOpen, brama.StateHalfOpen, brama.StateClosed}) {
			t.Fatal(err, states)
		}
	})
}

func TestHangingCallsCountAsTimeouts(t *testing.T) {
	obeys := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	sleeps := func(context.Context) error {
		time.Sleep(time.Hour)
		return nil
	}
	for title, c := range map[string]struct {
		settings brama.Settings
		work     func(context.Context) error
		// The caller cancels after a minute. These are the totals one second later.
		expected brama.Totals
	}{
		"a timeout":                    {brama.Settings{Timeout: time.Second}, obeys, brama.Totals{Failures: 1}},
		"a timeout that is not obeyed": {brama.Settings{Timeout: time.Second}, sleeps, brama.Totals{Failures: 1}},
		"cancelled before a timeout":   {brama.Settings{Timeout: time.Hour}, obeys, brama.Totals{Ignored: 1}},
		"cancelled at the drop limit":  {brama.Settings{DropLimit: time.Minute}, obeys, brama.Totals{Failures: 1}},
		"cancelled before it":          {brama.Settings{DropLimit: time.Hour}, obeys, brama.Totals{Ignored: 1}},
	} {
		t.Run(title, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.settings.Name, c.settings.Policy.Classes = "pay", map[string]int{"timeout": 1}
				circuit := NewClient(t).MustCircuit(c.settings)
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(time.Minute, cancel)
				go circuit.Do(ctx, c.work)
				// The second look shows that the end of the work does not count again.
				for _, pause := range []time.Duration{time.Minute + time.Second, time.Hour} {
					time.Sleep(pause)
					status, err := circuit.Status(t.Context())
					if err != nil || status.Totals != c.expected || (status.State == brama.StateClosed) != (c.expected.Failures == 0) {
						t.Fatal(status, err)
					}
				}
			})
		})
	}
}
