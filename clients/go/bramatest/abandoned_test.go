package bramatest

import (
	"context"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	brama "brama.example/brama.git/clients/go"
)

// leave makes a call that takes so long, and cancels it after patience.
func leave(circuit *brama.Circuit, takes, patience time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	defer time.AfterFunc(patience, cancel).Stop()
	circuit.Do(ctx, func(ctx context.Context) error { return pass(ctx, takes) })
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

func leaveDownload(circuit *brama.Circuit, gap time.Duration) {
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(950*time.Millisecond, cancel)
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://127.0.0.1/", nil)
	response, _ := (&brama.Transport{Circuit: circuit, Base: drip{gap: gap}}).RoundTrip(request)
	io.Copy(io.Discard, response.Body)
}

func together(calls ...func()) {
	var group sync.WaitGroup
	for _, call := range calls {
		group.Go(func() { ; call() })
	}
	group.Wait()
}

func TestOnlyACallThatHangsIsATimeoutWhenItIsCancelled(t *testing.T) {
	const quick, hour = 20 * time.Millisecond, time.Hour
	hang := func(c *brama.Circuit) func() { return func() { leave(c, hour, time.Second) } }
	for title, c := range map[string]struct {
		normal, dropLimit time.Duration
		run               func(*brama.Circuit)
		failures          uint64
	}{
		"a hang":              {quick, 0, func(c *brama.Circuit) { hang(c)(); hang(c)() }, 2},
		"after a long outage": {quick, 0, func(c *brama.Circuit) { time.Sleep(hour); hang(c)() }, 1},
		"a body that hangs":   {quick, 0, func(c *brama.Circuit) { leaveDownload(c, hour) }, 1},
		"a group":             {quick, 0, func(c *brama.Circuit) { together(hang(c), hang(c), hang(c)) }, 1},
		"near a long success": {700 * time.Millisecond, 0, func(c *brama.Circuit) { hang(c)(); hang(c)(); hang(c)() }, 2},
		"polls, one by one": {quick, 0, func(c *brama.Circuit) {
			var polls []func()
			for index := range time.Duration(5) {
				polls = append(polls, func() { leave(c, hour, time.Second+index*100*time.Millisecond) })
			}
			together(polls...)
		}, 1},
		"no success yet": {0, 0, func(c *brama.Circuit) { hang(c)() }, 0},
		"a short wait":   {quick, 0, func(c *brama.Circuit) { leave(c, hour, 200*time.Millisecond) }, 0},
		"a long call":    {time.Second, 0, func(c *brama.Circuit) { hang(c)() }, 0},
		"a hedged call":  {quick, 0, func(c *brama.Circuit) { together(hang(c), func() { leave(c, quick, hour) }) }, 0},
		"a flowing body": {quick, 0, func(c *brama.Circuit) { leaveDownload(c, 100*time.Millisecond) }, 0},
		"a slow body":    {quick, 0, func(c *brama.Circuit) { leaveDownload(c, 600*time.Millisecond) }, 0},
		"a drop limit":   {quick, time.Minute, func(c *brama.Circuit) { hang(c)() }, 0},
		"no drop limit":  {quick, brama.Off, func(c *brama.Circuit) { hang(c)() }, 0},
	} {
		for _, adaptive := range []brama.Switch{0, brama.On} {
			synctest.Test(t, func(t *testing.T) {
				circuit := NewClient(t).MustCircuit(brama.Settings{Name: "pay", DropLimit: c.dropLimit, Policy: brama.Policy{Adaptive: adaptive}})
				if c.normal > 0 {
					leave(circuit, c.normal, hour)
				}
				c.run(circuit)
				if found, _ := circuit.Status(context.Background()); found.Totals.Failures != c.failures {
					t.Error(title, found.Totals)
				}
			})
		}
	}
}
