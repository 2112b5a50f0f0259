package admission

import (
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file declares what a Gate needs from the rest of the client. A gate admits or rejects the
// calls of one circuit. It opens no socket and starts no goroutine, so it asks these interfaces for
// all such work, and tests can replace them. For example, after a failure the gate calls
// Reporter.Hurry. The reporter's goroutine then fetches the outcomes with Gate.Take, and sends
// them.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - permit: the cluster's permission for one probe.
//   - regular report: the report of all waiting outcomes, about once a second.
//   - sampled call: one of a random share of calls that is reported at once. In a large fleet, only
//     these count for failures in a row.
//   - slow call: a call that runs for longer than the policy's time for slow calls.
//   - standalone: the client is set to work without any cluster, as in tests.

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
	// Hurry asks for a report of g before the next regular one.
	Hurry(g *Gate, why Urgency)
	// ReportRateAt asks for a regular report of g at that time, because the calls of this process
	// reach the policy's failure rate.
	ReportRateAt(g *Gate, at base.Instant)
	// ReportWithin makes the next regular report due after at most limit.
	ReportWithin(limit time.Duration, now base.Instant)
	// IsOwn reports whether this id is the client's current or previous session. The cluster names
	// a client by that id when it suspends it.
	IsOwn(session string) bool
}

// A Requester sends the requests of gates in the background.
type Requester interface {
	// Register asks the cluster to create the circuit. The answer goes to Gate.OnRegistered.
	Register(g *Gate)
	// AskForPermit begins a request whose end goes to Gate.OnPermitAnswer. It returns false if it
	// has begun none.
	AskForPermit(g *Gate) bool
}

// A Timekeeper is an alarm clock. It calls Gate.CountSlowCalls at the time that CheckAt was last
// given for that gate.
type Timekeeper interface {
	CheckAt(g *Gate, at base.Instant)
}

// A NodeSearch looks for a node that can send views, while the gate has no stream.
type NodeSearch interface {
	// Need says that a call waits for a view for so long.
	Need(wait time.Duration)
}

// An Urgency says why a circuit is reported before the next regular report.
type Urgency uint8

const (
	Early   Urgency = 1 << iota // The node can delay the report for a moment.
	Urgent                      // A decision depends on the report.
	Regular                     // The report ends a period of the rates.
)
