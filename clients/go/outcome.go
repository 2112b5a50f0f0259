package brama

import "math"

// A kind is that of an outcome. The first three are the codes of ReportItem.order.
type kind uint8

const (
	succeeded kind = iota
	failed
	slow
	ignored
	rejected
)

// An outcome is the end of a call, or the moment at which it becomes slow.
type outcome struct {
	failure
	kind    kind
	wasSlow bool
	// Its caller has cancelled the call, or its error is a rejection by its own circuit.
	cancelled, rejectedInside bool
	// How long a failure with facts has run. It is 0 without report.load.
	durationMs uint32
}

// addDuration lets the cluster find the timeout at which calls really fail.
func (o *outcome) addDuration(admittedAt instant) {
	if o.class == classTimeout {
		o.facts = timeoutFacts
	}
	if o.facts != nil {
		o.durationMs = uint32(min(max(clock().since(admittedAt).Milliseconds(), 1), math.MaxUint32))
	}
}
