package brama

import "time"

// A local probe that does not end within this time is given up.
const localProbeTimeout = 30 * time.Second

// A breaker decides for a gate without the cluster: "Offline" in docs/protocol.md.
type breaker struct {
	state  State
	reason string
	// When the next probe can begin.
	retryAt instant
	probe   *grant
	window  [10]bucket
}

// A bucket has the calls of a tenth of the window.
type bucket struct {
	number          int64
	calls, failures int
}

func (b *breaker) open(reason string, until instant) {
	*b = breaker{state: StateOpen, reason: reason, retryAt: until}
}

func (b *breaker) close() { *b = breaker{state: StateClosed} }

func (b *breaker) advance(now instant) {
	if b.state != StateClosed && now >= b.retryAt {
		b.state, b.probe = StateHalfOpen, nil
	}
}

// reachesRate adds a call to the window, and reports whether too many have failed.
func (b *breaker) reachesRate(failed bool, rules *offlineRules, now instant) bool {
	size := int64(len(b.window))
	number := int64(now) / max(int64(rules.window)/size, 1)
	current := &b.window[number%size]
	if current.number != number {
		*current = bucket{number: number}
	}
	current.calls++
	if failed {
		current.failures++
	}
	var calls, failures int
	for i := range b.window {
		if part := &b.window[i]; part.number > number-size {
			calls, failures = calls+part.calls, failures+part.failures
		}
	}
	return calls >= rules.minCalls && float64(failures)/float64(calls) >= rules.rate
}
