package brama

import "time"

// An environment is what the gates of one client share. A gate holds its lock while it calls any
// of these parts, so they must neither block nor call the gate.
type environment struct {
	Settings     *clientSettings
	Stalls       *stalls
	Cluster      clusterStatus
	Reporter     gateReporter
	Requester    gateRequester
	Timekeeper   gateTimekeeper
	RejectionLog *rejectionLog
	// NewError makes the error that a rejected caller gets. It always returns the same type.
	NewError func(gateRejection) error
}

// A clusterStatus is what the client knows about its cluster now.
type clusterStatus interface {
	// IsAlone reports whether the client is standalone or closed.
	IsAlone() bool
	// IsUnreachable reports whether each node has refused its latest attempt.
	IsUnreachable() bool
	// LacksQuorum reports whether a node has lately answered without a quorum.
	LacksQuorum(now instant) bool
	// ClusterID is "" until a node with a quorum has answered.
	ClusterID() string
	// MaxShare limits the share of calls that a gate samples, from 0 to 1.
	MaxShare() float64
	// CrowdDelay is what a client of a large fleet adds to its timeouts, and else 0.
	CrowdDelay() time.Duration
	// ReportInterval is the time between two regular reports.
	ReportInterval() time.Duration
}

// A gateReporter takes the outcomes of gates with Gate.Take.
type gateReporter interface {
	// Hurry asks for a report of g before its time.
	Hurry(g *gate, why urgency)
	// ReportRateAt asks for a regular report of g at that time.
	ReportRateAt(g *gate, at instant)
	// ReportWithin moves the next regular report into this time.
	ReportWithin(limit time.Duration, now instant)
	// IsOwn reports whether this is the current or the previous session of the client.
	IsOwn(session string) bool
}

// A gateRequester sends the requests of gates in the background.
type gateRequester interface {
	// Register leads to Gate.OnRegistered.
	Register(g *gate)
	// AskForPermit leads to Gate.OnPermitAnswer, unless it returns false.
	AskForPermit(g *gate) bool
}

// A gateTimekeeper calls Gate.CountSlowCalls at the last time that it was given for a gate.
type gateTimekeeper interface {
	CheckAt(g *gate, at instant)
}

// A viewSearch looks for a node that can send views, while the gate has no stream.
type viewSearch interface {
	// Need says that a call waits for a view for so long.
	Need(wait time.Duration)
}

// An urgency says why a circuit is reported before its time.
type urgency uint8

const (
	early   urgency = 1 << iota // The node can delay the report for a moment.
	urgent                      // A decision depends on the report.
	regular                     // The report ends a period of the rates.
)
