package transport

import (
	"context"
	"sync/atomic"
	"time"
)

// A Router knows the node at which the routes of a client begin.
type Router struct {
	network       *HTTP
	busyNodeDelay func() time.Duration
	// The number of complete streams, and the node that has begun the last one.
	streams    atomic.Int32
	streamNode atomic.Pointer[Node]
	move       atomic.Pointer[move]
}

// NewRouter begins at the first node. A router without nodes must make no route. busyNodeDelay is
// above 0 in a large fleet.
func NewRouter(network *HTTP, busyNodeDelay func() time.Duration) *Router {
	r := &Router{network: network, busyNodeDelay: busyNodeDelay}
	if len(network.Nodes.entries) > 0 {
		r.MoveTo(network.Nodes.First())
	}
	return r
}

// ForRequest begins at the node of the stream. In a large fleet it stays there during an election.
func (r *Router) ForRequest() Route {
	return Route{router: r, move: r.move.Load(), Current: *r.streamNode.Load(), followsStream: true}
}

// ForWatcher begins at the node of the last stream.
func (r *Router) ForWatcher() Route {
	return Route{router: r, move: r.move.Load(), Current: *r.streamNode.Load()}
}

// From begins at that node, and follows no move.
func (r *Router) From(at Node) Route { return Route{router: r, Current: at} }

// CountStream counts a complete stream, until end is called.
func (r *Router) CountStream() (end func()) {
	r.streams.Add(1)
	return func() { r.streams.Add(-1) }
}

// SetStreamNode makes later routes begin at the node. Unlike MoveTo, it ends no attempt.
func (r *Router) SetStreamNode(at Node) { r.streamNode.Store(&at) }

// A move says that a node has answered with a quorum while the client had no working stream.
// Attempts that still wait for another node then end, and their routes continue at this one.
type move struct {
	to Node
	// lasts ends with the next move.
	lasts context.Context
	end   context.CancelFunc
}

// MoveTo makes all routes continue at the node, and ends their attempts on other nodes.
func (r *Router) MoveTo(at Node) {
	next := &move{to: at}
	next.lasts, next.end = context.WithCancel(context.Background())
	r.streamNode.Store(&at)
	if last := r.move.Swap(next); last != nil {
		last.end()
	}
}

// CancelAtMove calls cancel if the next move leads away from the node, until stop is called.
func (r *Router) CancelAtMove(at Node, cancel context.CancelFunc) (stop func() bool) {
	return context.AfterFunc(r.move.Load().lasts, func() {
		if r.move.Load().to != at {
			cancel()
		}
	})
}
