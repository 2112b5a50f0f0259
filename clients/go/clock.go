package brama

import (
	"context"
	"math"
	"math/rand/v2"
	"time"
)

// An instant is a reading of the monotonic clock, in nanoseconds. All readings are positive.
type instant int64

const (
	never   = instant(math.MaxInt64)
	forever = time.Duration(math.MaxInt64)
	// The instant of clockStart. The fake time of testing/synctest begins decades before it.
	clockOrigin = instant(100 * 365 * 24 * time.Hour)
)

var clockStart = time.Now()

// clock is half as expensive as time.Now, which also reads the wall clock.
func clock() instant { return clockOrigin + instant(time.Since(clockStart)) }

// add saturates at never.
func (t instant) add(d time.Duration) instant {
	if d > 0 && t > never-instant(d) {
		return never
	}
	return t + instant(d)
}

func (t instant) since(earlier instant) time.Duration { return time.Duration(t - earlier) }

// jitter is d times a random factor between low and high.
func jitter(d time.Duration, low, high float64) time.Duration {
	return time.Duration(float64(d) * (low + (high-low)*rand.Float64()))
}

// sleep ends after d, with ctx, or at a signal of wake, which can be nil.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	var passed <-chan time.Time
	// Fake time would jump to the end of an endless timer.
	if d < time.Duration(clockOrigin) {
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

// A signal wakes one goroutine. It is kept until that goroutine waits.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// A broadcast wakes all goroutines that wait now. Its owner's lock protects it.
type broadcast struct{ next chan struct{} }

func (b *broadcast) channel() <-chan struct{} {
	if b.next == nil {
		b.next = make(chan struct{})
	}
	return b.next
}

func (b *broadcast) send() {
	if b.next != nil {
		close(b.next)
		b.next = nil
	}
}

// processAge is the time since the start of the process.
func processAge() time.Duration { return time.Since(clockStart) }

// until is the time from t to the deadline. It does not read the clock.
func (t instant) until(deadline time.Time) time.Duration {
	return deadline.Sub(clockStart) - t.since(clockOrigin)
}
