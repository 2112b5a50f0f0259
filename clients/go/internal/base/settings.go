// Package base has what all other packages of the client need: the clock, the stalls of the
// process, the log, the settings, and the messages of the protocol.
//
// It does not know how a circuit decides, and it imports no other package of the client.
package base

import "time"

// Settings are the options of a client that the layers need, with variables and defaults
// filled in. brama.Config documents them. They never change.
type Settings struct {
	Standalone bool
	// UsesStream is false if the client polls for its views.
	UsesStream bool
	// HidesTexts keeps the texts of errors out of reasons.
	HidesTexts    bool
	OnUnreachable Unreachable

	Timeout, AcquireTimeout, ReportInterval, UnreachableAfter time.Duration
}

// An Unreachable says how a client decides without the cluster.
type Unreachable string

// The values of Settings.OnUnreachable.
const (
	UnreachableLocal  Unreachable = "local"
	UnreachableAllow  Unreachable = "allow"
	UnreachableReject Unreachable = "reject"
)
