package bramatest

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	brama "brama.example/brama.git/clients/go"
)

func TestAConsumerThatWaitsIsNeverRejectedAndFindsTheRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		circuit := NewClient(t).MustCircuit(brama.Settings{Name: "pay", Policy: brama.Policy{MaxAttempts: 2, Expiry: time.Minute}})
		began, calls := time.Now(), 0
		for isDone := false; !isDone; {
			if err := circuit.WaitReady(t.Context()); err != nil {
				t.Fatal(err)
			}
			err := circuit.Do(t.Context(), func(context.Context) error {
				if calls++; time.Since(began) < 100*time.Second {
					return errors.New("boom")
				}
				return nil
			})
			if isDone = err == nil; errors.Is(err, brama.ErrRejected) {
				t.Fatal(err)
			}
		}
		if calls != 4 || time.Since(began) != 2*time.Minute || circuit.ReadyIn() != 0 {
			t.Fatal(calls, time.Since(began), circuit.ReadyIn())
		}
	})
}

func TestResetAndCloseEndAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := NewClient(t)
		circuit := client.MustCircuit(brama.Settings{Name: "pay"})
		waitDuring := func(end func() error) error {
			if err := circuit.Open(t.Context(), "test", brama.Never); err != nil || circuit.ReadyIn() != 5*time.Second {
				t.Fatal(err, circuit.ReadyIn())
			}
			result := make(chan error)
			go func() { result <- circuit.WaitReady(t.Context()) }()
			time.Sleep(time.Minute + time.Second)
			began := time.Now()
			endErr := end()
			err := <-result
			if endErr != nil || time.Since(began) != 0 {
				t.Fatal(endErr, time.Since(began))
			}
			return err
		}
		if err := waitDuring(func() error { return circuit.Reset(t.Context(), "test") }); err != nil {
			t.Fatal(err)
		}
		if err := waitDuring(func() error { return client.Close(t.Context()) }); !errors.Is(err, brama.ErrClosed) {
			t.Fatal(err)
		}
		if err := circuit.WaitReady(t.Context()); !errors.Is(err, brama.ErrClosed) {
			t.Fatal(err)
		}
	})
}
