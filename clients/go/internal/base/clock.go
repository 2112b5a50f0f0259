package base

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// An Instant is a reading of the monotonic clock, in nanoseconds. All readings are positive.
type Instant int64

const (
	Never   = Instant(math.MaxInt64)
	Forever = time.Duration(math.MaxInt64)
	// ClockOrigin is the instant of clockStart. Fake time, as in testing/synctest, begins decades
	// earlier.
	ClockOrigin = Instant(100 * 365 * 24 * time.Hour)
)

var clockStart = time.Now()

// Now reads the clock. It is half as expensive as time.Now, which also reads the wall clock.
func Now() Instant { return ClockOrigin + Instant(time.Since(clockStart)) }

// Add saturates at Never.
func (t Instant) Add(d time.Duration) Instant {
	if d > 0 && t > Never-Instant(d) {
		return Never
	}
	return t + Instant(d)
}

// Since is negative if earlier is the later instant.
func (t Instant) Since(earlier Instant) time.Duration { return time.Duration(t - earlier) }

// Jitter is d times a random factor between low and high.
func Jitter(d time.Duration, low, high float64) time.Duration {
	return time.Duration(float64(d) * (low + (high-low)*rand.Float64()))
}

// Sleep ends after d, with ctx, or at a signal of wake, which can be nil.
func Sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	var passed <-chan time.Time
	// Fake time would jump to the end of an endless timer.
	if d < time.Duration(ClockOrigin) {
		timer := time.NewTimer(d)
		defer timer.Stop()
		passed = timer.C
	}
	select {
	case <-passed:
	case <-wake:
	case <-ctx.Done():
	}
}

// A Signal wakes one goroutine. It is kept until that goroutine waits.
type Signal chan struct{}

// NewSignal returns a signal that has not been sent.
func NewSignal() Signal { return make(Signal, 1) }

// Send never blocks.
func (s Signal) Send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// A Broadcast wakes all goroutines that wait now. Its owner's lock protects it.
type Broadcast struct{ next chan struct{} }

// Wait releases the owner's lock until the next Send, the end of ctx, or for d.
func (b *Broadcast) Wait(ctx context.Context, d time.Duration, lock *sync.Mutex) {
	if b.next == nil {
		b.next = make(chan struct{})
	}
	sent := b.next
	lock.Unlock()
	defer lock.Lock()
	Sleep(ctx, d, sent)
}

// Send wakes the goroutines that wait.
func (b *Broadcast) Send() {
	if b.next != nil {
		close(b.next)
		b.next = nil
	}
}

// ProcessAge is the time since the start of the process.
func ProcessAge() time.Duration { return time.Since(clockStart) }

// Until is the time from t to the deadline. It does not read the clock.
func (t Instant) Until(deadline time.Time) time.Duration {
	return deadline.Sub(clockStart) - t.Since(ClockOrigin)
}
