// Package outcome turns the error or the result of a call into its outcome, class, reason and
// facts.
//
// It does not know the state of a circuit. It reads the errors and responses of the packages net
// and net/http, but it opens no connection.
package outcome

import (
	"math"

	"brama.example/brama.git/clients/go/internal/base"
)

// A Kind says as what a call counts. The first three are the codes of ReportItem.order.
type Kind uint8

const (
	Succeeded Kind = iota
	Failed
	Slow
	Ignored
	Rejected
)

// An Outcome is the end of a call, or the moment at which it becomes slow.
type Outcome struct {
	Failure
	Kind    Kind
	WasSlow bool
	// The caller has cancelled the call, or its error is a rejection by its own circuit.
	Cancelled, RejectedInside bool
	// The caller has given up on the call, and no drop limit judges that.
	IsAbandoned bool
	// The call is ignored, unless its gate finds that it must count although its query has not run.
	IsUnrun bool
	// The success is the first item of a stream, or the failure has come after that item.
	IsFirstItem, IsBroken bool
	// How long a failure with facts has run. It is 0 without report.load.
	DurationMs uint32
}

// AddDuration notes how long a failure with facts has run, so that the cluster can find the timeout
// at which calls really fail.
func (o *Outcome) AddDuration(admittedAt base.Instant) {
	if o.Class == ClassTimeout {
		o.Facts = timeoutFacts
	}
	if o.Facts != nil {
		o.DurationMs = uint32(min(max(base.Now().Since(admittedAt).Milliseconds(), 1), math.MaxUint32))
	}
}
