package brama

import "time"

// A local probe that does not end within this time is given up.
const localProbeTimeout = 30 * time.Second

// A breaker decides for a gate without the cluster: "Offline" in docs/reference/protocol.md.
type breaker struct {
	state  State
	reason string
	// When the next probe can begin.
	retryAt instant
	probe   *grant
	window  window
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
