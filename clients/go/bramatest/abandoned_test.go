package bramatest

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	brama "brama.example/brama.git/clients/go"
)

// leave makes a call that takes so long, and cancels it after callerTimeout.
func leave(circuit *brama.Circuit, takes, callerTimeout time.Duration) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer time.AfterFunc(callerTimeout, cancel).Stop()
	return circuit.Do(ctx, func(ctx context.Context) error { return pass(ctx, takes) })
}

func pass(ctx context.Context, pause time.Duration) error {
	select {
	case <-time.After(pause):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A drip answers at once, with a body that has one byte after each gap.
type drip struct {
	gap time.Duration
	ctx context.Context
}

func (d drip) RoundTrip(request *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: 200, Body: io.NopCloser(drip{d.gap, request.Context()})}, nil
}

func (d drip) Read([]byte) (int, error) {
	if err := pass(d.ctx, d.gap); err != nil {
		return 0, err
	}
	return 1, nil
}

func leaveDownload(circuit *brama.Circuit, gap time.Duration) error {
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(950*time.Millisecond, cancel)
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://127.0.0.1/", nil)
	response, err := (&brama.Transport{Circuit: circuit, Base: drip{gap: gap}}).RoundTrip(request)
	if err == nil {
		_, err = io.Copy(io.Discard, response.Body)
	}
	return err
}

func TestOnlyCallsThatAreAllCancelledAfterTheSameWaitAreThrottled(t *testing.T) {
	const ms, hour = time.Millisecond, time.Hour
	type call = func(c *brama.Circuit, index time.Duration) error
	hang := func(callerTimeout time.Duration) call {
		return func(c *brama.Circuit, _ time.Duration) error { return leave(c, hour, callerTimeout) }
	}
	for title, c := range map[string]struct {
		// The time between the starts of 100 calls.
		gap, dropLimit time.Duration
		call           call
		isThrottled    bool
	}{
		"a hang":                   {100 * ms, 0, hang(time.Second), true},
		"a body that never begins": {100 * ms, 0, func(c *brama.Circuit, _ time.Duration) error { return leaveDownload(c, hour) }, true},
		"one loop of long polls":   {1301 * ms, 0, hang(1300 * ms), false},
		"users who leave":          {100 * ms, 0, func(c *brama.Circuit, i time.Duration) error { return leave(c, hour, (1000+i*1637%5000)*ms) }, false},
		"a deployment":             {100 * ms, 0, func(c *brama.Circuit, i time.Duration) error { return leave(c, hour, (20_000-100*i)*ms) }, false},
		"a group":                  {0, 0, hang(time.Second), false},
		"short waits":              {100 * ms, 0, hang(200 * ms), false},
		"some answers":             {100 * ms, 0, func(c *brama.Circuit, i time.Duration) error { return leave(c, 900*ms+i%4*hour, time.Second) }, false},
		"flowing bodies":           {100 * ms, 0, func(c *brama.Circuit, _ time.Duration) error { return leaveDownload(c, 100*ms) }, false},
		"a drop limit":             {100 * ms, time.Minute, hang(time.Second), false},
		"no drop limit":            {100 * ms, brama.Off, hang(time.Second), false},
	} {
		for _, adaptive := range []brama.Switch{0, brama.On} {
			synctest.Test(t, func(t *testing.T) {
				circuit := NewClient(t).MustCircuit(brama.Settings{Name: "pay", DropLimit: c.dropLimit, Policy: brama.Policy{Adaptive: adaptive}})
				var calls sync.WaitGroup
				var rejected atomic.Int32
				for index := range time.Duration(100) {
					calls.Go(func() {
						if rejection, ok := errors.AsType[*brama.RejectedError](c.call(circuit, index)); ok {
							if rejected.Add(1); rejection.Cause != brama.CauseUnanswered {
								t.Error(title, rejection)
							}
						}
					})
					time.Sleep(c.gap)
				}
				calls.Wait()
				found, _ := circuit.Status(context.Background())
				if count := rejected.Load(); found.Totals.Failures > 0 || (c.isThrottled && count < 65) || (!c.isThrottled && count > 0) {
					t.Error(title, found.Totals)
				}
			})
		}
	}
}
