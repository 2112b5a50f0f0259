package admission

import (
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file declares what a Gate needs from the rest of the client, because a gate opens no socket
// and starts no goroutine. See "Gates and views" in docs/internals/protocol.md.

// An Environment is what the gates of one client share. A gate holds its lock while it calls any
// of these parts, so they must neither block nor call the gate.
type Environment struct {
	Settings     *base.Settings
	Stalls       *base.Stalls
	Cluster      Cluster
	Reporter     Reporter
	Requester    Requester
	RejectionLog *RejectionLog
	// Alone says that the client is standalone or closed. It is a field, and no method of Cluster,
	// because the end of a call reads it up to four times and must be fast.
	Alone *atomic.Bool
	// NewError makes the error that a rejected caller gets. It always returns the same type.
	NewError func(Rejection) error
}

type Cluster interface {
	// IsUnreachable reports whether the latest attempt to connect has failed on every node.
	IsUnreachable() bool
	// LacksQuorum reports whether a node has lately answered without a quorum.
	LacksQuorum(now base.Instant) bool
	// ClusterID is "" until a node with a quorum has answered.
	ClusterID() string
	// MaxShare is the largest share of its calls, from 0 to 1, that a gate may sample.
	MaxShare() float64
	// BusyNodeDelay lengthens the timeouts for the busy nodes of a large fleet. Otherwise it is 0.
	BusyNodeDelay() time.Duration
	// ReportInterval is the time between two regular reports.
	ReportInterval() time.Duration
}

// A Reporter takes the outcomes of gates with Gate.Take.
type Reporter interface {
	// FlushEarly asks for a report of g before the next regular one.
	FlushEarly(g *Gate, why Urgency)
	// SetActive says whether regular reports include g. They skip it while it is idle.
	SetActive(g *Gate, isActive bool)
	// ReportWithin makes the next regular report due after at most limit.
	ReportWithin(limit time.Duration, now base.Instant)
	// IsOwn reports whether session is the current or the previous one of this client.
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
	// Regular asks for the regular report before its time, because only that counts for rates.
	Regular
)
