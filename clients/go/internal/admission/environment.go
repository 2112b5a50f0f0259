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
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//   - regular report: the report of all waiting outcomes, about once a second.
//   - sampled call: in a large fleet, a client picks a random share of its calls, and reports those
//     at once. Only these sampled calls count for failures in a row.
//   - slow call: a call that runs for longer than the policy's slow_call_duration.
//   - standalone: the client is set to work without any cluster, as in tests.
//   - quorum: a node has a quorum while it is in touch with a majority of the nodes. Only then are
//     its answers sure to be current.
//   - stream: a connection on which a node sends each change of a circuit at once.
//   - reporter: the part of the client that sends the outcomes of calls to the cluster.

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
	// Alone says that the client is standalone or closed. It is a field, and no method of Cluster,
	// because the end of a call reads it up to four times and must be fast.
	Alone *atomic.Bool
	// NewError makes the error that a rejected caller gets. It always returns the same type.
	NewError func(Rejection) error
}

// A Cluster is what the client knows about its cluster now.
type Cluster interface {
	// IsUnreachable reports whether the client's latest attempt to connect has failed on every
	// node, as with a refused connection.
	IsUnreachable() bool
	// LacksQuorum reports whether a node has lately answered without a quorum.
	LacksQuorum(now base.Instant) bool
	// ClusterID is "" until a node with a quorum has answered.
	ClusterID() string
	// MaxShare is the largest share of its calls, from 0 to 1, that a gate may sample.
	MaxShare() float64
	// CrowdDelay is the time that a client of a large fleet adds to its own timeouts for the
	// cluster, because the nodes are busy. It is 0 in a small fleet.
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
	// IsOwn reports whether session is the current or the previous id under which this client sends
	// its reports. When the cluster suspends a client, it names the client by such an id.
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

// A Timekeeper is an alarm clock. After CheckAt(g, at), it calls g.CountSlowCalls at the time at. A
// later CheckAt for the same gate replaces that time.
type Timekeeper interface {
	CheckAt(g *Gate, at base.Instant)
}

// A NodeSearch looks for a node that can send views, while the gate has no stream.
type NodeSearch interface {
	// Need says that a call is waiting for a view, and gives up after the time wait.
	Need(wait time.Duration)
}

// An Urgency says why a circuit is reported before the next regular report.
type Urgency uint8

const (
	// Early allows the node to delay the report for a moment.
	Early Urgency = 1 << iota
	// Urgent says that a decision depends on the report, so the node must not delay it.
	Urgent
	// Regular asks for the regular report before its time. The cluster computes failure rates only
	// from regular reports.
	Regular
)
