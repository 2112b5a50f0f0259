package brama

import "time"

// clientSettings are the options of a client that the rooms need, with variables and defaults
// filled in. brama.Config documents them. They never change.
type clientSettings struct {
	Standalone bool
	// UsesStream is false if the client polls for its views.
	UsesStream bool
	// HidesTexts keeps the texts and the codes of errors out of reports.
	HidesTexts    bool
	OnUnreachable unreachableChoice

	Timeout, AcquireTimeout, ReportInterval, UnreachableAfter time.Duration
}

// An unreachableChoice says how a client decides without the cluster.
type unreachableChoice string

// The values of Settings.OnUnreachable.
const (
	unreachableLocal  unreachableChoice = "local"
	unreachableAllow  unreachableChoice = "allow"
	unreachableReject unreachableChoice = "reject"
)
