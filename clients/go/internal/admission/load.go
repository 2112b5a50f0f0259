package admission

import (
	"cmp"
	"context"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts the running calls of an adaptive circuit, and applies its limit. The periods of
// cohorts are called spans here. See "Limit" in docs/internals/protocol.md.

const (
	maxCallWithoutLimit = 10 * time.Minute
	// A busy process reads the clock less often: between two reports, it times only so many
	// successes, and then every 16th.
	timedSuccesses, timeEvery = 1024, 16
)

// A cohort counts the calls that began in one span. Those that never end are forgotten with it.
type cohort struct {
	began atomic.Int64
	ended int64
}

// sharedSlot is the cohort of an inner call, which is timed but takes no slot.
var sharedSlot = new(cohort)

// A load counts and limits the running calls of one circuit. All methods but begin and isCounted
// need the lock of the Gate.
type load struct {
	// The cohorts of this span and the previous one. young is nil unless the view asks for the
	// load.
	young atomic.Pointer[cohort]
	old   *cohort
	limit base.ViewLimit
	// When the current span began, and when the bucket last gained tokens.
	cohortBeganAt, filledAt base.Instant
	// The random number that rounds limit.Running, and the content of the bucket for limit.Rate.
	rounding, tokens float64
	successes        uint64 // Since the last report.
	// The durations of the last success and of the last call that timed out.
	success, timedOut time.Duration
	// The timeout of the last call that had one, or 0.
	timeoutMs atomic.Int64
}

// follow applies a new view. counts says whether the view asks for the load, and limit can be nil.
func (l *load) follow(counts bool, limit *base.ViewLimit, now base.Instant) {
	if !counts {
		l.young.Store(nil)
	} else if l.young.Load() == nil {
		l.young.Store(&cohort{})
		l.old, l.cohortBeganAt, l.rounding = &cohort{}, now, rand.Float64()
	}
	l.running(now)
	l.fill(now)
	l.limit = *cmp.Or(limit, &base.ViewLimit{})
	// The new limit can have a shorter span. Move the start of the current span forward, or the
	// calls that have just begun would be forgotten at once.
	l.cohortBeganAt = max(l.cohortBeganAt, now.Add(-l.cohortSpan()))
}

// isCounted reports whether the view asks for the load, as that of an adaptive circuit does.
func (l *load) isCounted() bool { return l.young.Load() != nil }

func (l *load) cohortSpan() time.Duration {
	return cmp.Or(l.limit.MaxCall.Duration(), maxCallWithoutLimit)
}

// running returns the number of running calls. It first begins a new cohort if the span has passed.
func (l *load) running(now base.Instant) int64 {
	young := l.young.Load()
	if young == nil {
		return 0
	}
	if age := now.Since(l.cohortBeganAt); age >= l.cohortSpan() {
		if l.old, young = young, new(cohort); age/2 >= l.cohortSpan() {
			l.old = &cohort{}
		}
		l.young.Store(young)
		l.cohortBeganAt = now.Add(-age % l.cohortSpan())
	}
	return max(0, young.began.Load()-young.ended+l.old.began.Load()-l.old.ended)
}

func (l *load) fill(now base.Instant) {
	if rate := l.limit.Rate; rate == 0 {
		l.tokens, l.filledAt = 1, now
	} else if now > l.filledAt {
		l.tokens, l.filledAt = min(2+rate/2, l.tokens+rate*now.Since(l.filledAt).Seconds()), now
	}
}

// admits checks the share, the slots and the rate of the limit. A call that passes takes a token.
func (l *load) admits(now base.Instant) bool {
	slots := max(1, math.Floor(l.limit.Running+l.rounding))
	if l.fill(now); rand.Float64() >= l.limit.Share || float64(l.running(now)) >= slots || l.tokens < 1 {
		return false
	}
	l.tokens--
	return true
}

// begin counts an admitted call as running, and notes its timeout.
func (l *load) begin(ctx context.Context, t *Ticket, timeout time.Duration) {
	if t.cohort != sharedSlot {
		if t.cohort = l.young.Load(); t.cohort == nil {
			return
		}
		t.cohort.began.Add(1)
	}
	if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
		timeout = min(cmp.Or(timeout, base.Forever), t.askedAt.Until(deadline))
	}
	if ms := int64((timeout-1)/time.Millisecond + 1); timeout > 0 && ms != l.timeoutMs.Load() {
		l.timeoutMs.Store(ms)
	}
}

// end frees the slot of a call, and notes the duration of a success or a timeout.
func (l *load) end(t *Ticket, o *outcome.Outcome) {
	if t.cohort != sharedSlot {
		if t.cohort.ended++; l.limit.Running > 0 {
			l.rounding = rand.Float64()
		}
	}
	if o.Kind == outcome.Succeeded && t.ClientError == 0 {
		// Without a known timeout, timedOut is the guess. Any longer success disproves it, so each
		// one is measured.
		guesses := l.timedOut > 0 && l.timeoutMs.Load() == 0
		if l.successes++; l.successes <= timedSuccesses || l.successes%timeEvery == 0 || guesses {
			if l.success = max(time.Microsecond, t.latency()); l.success > l.timedOut {
				l.timedOut = 0
			}
		}
	} else if o.Class == outcome.ClassTimeout {
		l.timedOut = t.latency()
	}
}

// addToItems writes the load into each item. share is that of sampling, and not that of the limit.
func (l *load) addToItems(items []TakenItem, share float64, now base.Instant) {
	running, timeout := l.running(now), cmp.Or(l.timeoutMs.Load(), l.timedOut.Milliseconds())
	for _, item := range items {
		item.Load = &base.StatedLoad{
			Running: running, SuccessUs: min(l.success.Microseconds(), math.MaxUint32), TimeoutMs: min(timeout, math.MaxUint32), Share: share,
		}
	}
	l.successes = 0
}
