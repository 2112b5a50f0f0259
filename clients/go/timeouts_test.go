package brama

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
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
