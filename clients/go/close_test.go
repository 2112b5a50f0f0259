//go:build unix

package brama

import (
	"os"
	ossignal "os/signal"
	"syscall"
	"testing"
)

func TestCloseReportsAfterASignalHasEndedItsContext(t *testing.T) {
	circuit := connected(t, Settings{})
	client := circuit.client
	ctx, stop := ossignal.NotifyContext(background, syscall.SIGTERM)
	defer stop()
	for range 10 {
		must(t, circuit.Do(ctx, succeed))
	}
	running, err := circuit.Allow(ctx)
	must(t, err)
	must(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	receive(t, ctx.Done())
	must(t, client.Close(ctx))
	equal(t, status(t, connected(t, Settings{Name: circuit.Name()})).Totals, Totals{Successes: 10})

	equal(t, client.Health().Dropped, 0)
	running.Done(nil)
	equal(t, client.Health().Dropped, 1)
}
