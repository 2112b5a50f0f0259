package brama

import "cmp"

// A offlineBreaker decides for a gate without the cluster: "Offline" in docs/internals/protocol.md.
type offlineBreaker struct {
	state  State
	reason string
	// When the next probe can begin.
	retryAt instant
	// The probe that has the only place, until retryAt.
	probe *grant
	// Set while it is half-open.
	probes *probes
	// The probes of the last half-open period. Their rule for siblings lasts until it closes.
	earlier *probes
	window  window
	// A view, a hold or a suspension has opened it, and it has not closed since.
	inherited bool
}

func (b *offlineBreaker) open(reason string, until instant) {
	*b = offlineBreaker{state: StateOpen, reason: reason, retryAt: until, inherited: b.inherited, earlier: cmp.Or(b.probes, b.earlier)}
}

func (b *offlineBreaker) inherit(reason string, until instant) {
	b.inherited = true
	b.open(reason, until)
}

func (b *offlineBreaker) close() { *b = offlineBreaker{state: StateClosed} }

func (b *offlineBreaker) advance(now instant) {
	if b.state != StateClosed && now >= b.retryAt {
		if b.state, b.probe = StateHalfOpen, nil; b.probes == nil {
			b.probes = &probes{siblingsWait: b.earlier != nil && b.earlier.siblingsWait}
		}
	}
}

// owns reports whether the call is a probe of the current half-open period. b can be nil.
func (b *offlineBreaker) owns(granted *grant) bool {
	return b != nil && b.probes != nil && b.probes == granted.period
}
