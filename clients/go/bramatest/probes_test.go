package bramatest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	brama "brama.example/brama.git/clients/go"
)

const expiry = time.Minute

type fallback = func(context.Context, *brama.RejectedError) (string, error)

func readCache(ctx context.Context, _ *brama.RejectedError) (string, error) {
	return "cached", ctx.Err()
}

func missCache(context.Context, *brama.RejectedError) (string, error) {
	return "", errors.New("not cached")
}

func withHalfOpen(t *testing.T, title string, dropLimit time.Duration, test func(*testing.T, *brama.Circuit)) {
	t.Run(title, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			circuit := NewClient(t).MustCircuit(brama.Settings{Name: "pay", DropLimit: dropLimit})
			if err := circuit.Open(t.Context(), "test", expiry); err != nil {
				t.Fatal(err)
			}
			time.Sleep(expiry)
			test(t, circuit)
		})
	})
}

// A round is calls that begin together, and whose work takes a second.
type round struct {
	calls    int
	fallback fallback
	// With isGroup, the first error cancels all calls after the delay.
	isGroup bool
	delay   time.Duration
	// Unless it is 0, the callers leave one after the other from this time on.
	leaveAfter time.Duration
	cleanUp    time.Duration
	err        error
}

// run returns the number of calls that have ended without any wait.
func (r round) run(circuit *brama.Circuit) int {
	group, cancelGroup := context.WithCancel(context.Background())
	defer cancelGroup()
	var running sync.WaitGroup
	var prompt atomic.Int64
	for index := range r.calls {
		running.Go(func() {
			ctx, leave := context.WithCancel(group)
			defer leave()
			if r.leaveAfter > 0 {
				time.AfterFunc(r.leaveAfter+time.Duration(index)*time.Millisecond, leave)
			}
			began := time.Now()
			if _, err := brama.ExecuteWithFallback(ctx, circuit, r.work, r.fallback); err != nil && r.isGroup {
				time.AfterFunc(r.delay, cancelGroup)
			}
			if time.Since(began) == 0 {
				prompt.Add(1)
			}
		})
		synctest.Wait()
	}
	running.Wait()
	time.Sleep(expiry)
	return int(prompt.Load())
}

func (r round) work(ctx context.Context) (string, error) {
	defer time.Sleep(r.cleanUp)
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case <-time.After(time.Second):
		return "value", r.err
	}
}

func TestAUserWhoLeavesTakesNoFallbackFromOthers(t *testing.T) {
	late, failed := round{calls: 30, leaveAfter: 700 * time.Millisecond}, round{calls: 1, err: errors.New("boom")}
	alone := round{calls: 1, leaveAfter: time.Millisecond}
	for title, earlier := range map[string][]round{
		"late":                       {late},
		"early, after a fallback":    {{calls: 2, leaveAfter: time.Millisecond, fallback: readCache}},
		"without siblings":           {alone, alone, alone},
		"a failure resets the count": {late, late, failed, late},
		"only one probe is awaited":  {late, late, late, late},
	} {
		withHalfOpen(t, title, 0, func(t *testing.T, circuit *brama.Circuit) {
			for _, r := range earlier {
				r.run(circuit)
			}
			if prompt := (round{calls: 30, fallback: readCache}).run(circuit); prompt != 29 {
				t.Fatal(prompt)
			}
		})
	}
}

func TestTaskGroupsCloseACircuit(t *testing.T) {
	const late = 600 * time.Millisecond
	for title, c := range map[string]struct {
		round
		dropLimit time.Duration
		rounds    int
	}{
		"at once":               {round{}, 0, 2},
		"a fallback that fails": {round{fallback: missCache}, 0, 2},
		"a slow clean-up":       {round{cleanUp: late}, 0, 2},
		"late":                  {round{delay: late}, 0, 4},
		"late, across openings": {round{delay: late}, late, 4},
	} {
		c.isGroup = true
		for _, c.calls = range []int{3, 50} {
			withHalfOpen(t, fmt.Sprint(title, "/", c.calls), c.dropLimit, func(t *testing.T, circuit *brama.Circuit) {
				for count := 1; count <= c.rounds; count++ {
					if c.run(circuit); (circuit.State() == brama.StateClosed) != (count == c.rounds) {
						t.Fatal(count, circuit.State())
					}
				}
			})
		}
	}
}

func TestJobsThatReturnOnTimeOutlastTheProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		circuit := NewClient(t).MustCircuit(brama.Settings{Name: "pay"})
		if err := circuit.Open(t.Context(), "test", 3*time.Second); err != nil {
			t.Fatal(err)
		}
		var jobs sync.WaitGroup
		for range 20 {
			jobs.Go(func() {
				for attempt := range 6 {
					_, err := brama.Execute(t.Context(), circuit, round{}.work)
					rejected, ok := errors.AsType[*brama.RejectedError](err)
					if !ok {
						return
					}
					wait, _ := rejected.RetryAfter()
					if attempt == 0 && wait != 3*time.Second {
						t.Error("the open circuit has the retry delay", wait)
					}
					time.Sleep(wait)
				}
				t.Error("a job is lost")
			})
		}
		jobs.Wait()
	})
}
