package admission

import (
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// An Environment is what the gates of one client share. A gate holds its lock while it calls any
// of these parts, so they must neither block nor call the gate.
type Environment struct {
	Settings     *base.Settings
	Stalls       *base.Stalls
	Cluster      Cluster
	Reporter     Reporter
	Requester    Requester
	Timekeeper   Timekeeper
	RejectionLog *RejectionLog
	// Alone says that the client is standalone or closed. The end of a call can read it four times,
	// so it is no method of Cluster.
	Alone *atomic.Bool
	// NewError makes the error that a rejected caller gets. It always returns the same type.
	NewError func(Rejection) error
}

// A Cluster is what the client knows about its cluster now.
type Cluster interface {
	// IsUnreachable reports whether each node has refused its latest attempt.
	IsUnreachable() bool
	// LacksQuorum reports whether a node has lately answered without a quorum.
	LacksQuorum(now base.Instant) bool
	// ClusterID is "" until a node with a quorum has answered.
	ClusterID() string
	// MaxShare limits the share of calls that a gate samples, from 0 to 1.
	MaxShare() float64
	// CrowdDelay is what a client of a large fleet adds to its timeouts, and else 0.
	CrowdDelay() time.Duration
	// ReportInterval is the time between two regular reports.
	ReportInterval() time.Duration
}

// A Reporter takes the outcomes of gates with Gate.Take.
type Reporter interface {
	// Hurry asks for a report of g before its time.
	Hurry(g *Gate, why Urgency)
	// ReportRateAt asks for a regular report of g at that time.
	ReportRateAt(g *Gate, at base.Instant)
	// ReportWithin moves the next regular report into this time.
	ReportWithin(limit time.Duration, now base.Instant)
	// IsOwn reports whether this is the current or the previous session of the client.
	IsOwn(session string) bool
}

// A Requester sends the requests of gates in the background.
type Requester interface {
	// Register leads to Gate.OnRegistered.
	Register(g *Gate)
	// AskForPermit leads to Gate.OnPermitAnswer, unless it returns false.
	AskForPermit(g *Gate) bool
}

// A Timekeeper calls Gate.CountSlowCalls at the last time that it was given for a gate.
type Timekeeper interface {
	CheckAt(g *Gate, at base.Instant)
}

// A NodeSearch looks for a node that can send views, while the gate has no stream.
type NodeSearch interface {
	// Need says that a call waits for a view for so long.
	Need(wait time.Duration)
}

// An Urgency says why a circuit is reported before its time.
type Urgency uint8

const (
	Early   Urgency = 1 << iota // The node can delay the report for a moment.
	Urgent                      // A decision depends on the report.
	Regular                     // The report ends a period of the rates.
)
