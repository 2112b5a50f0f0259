package brama

import (
	"context"
	"sync/atomic"
	"time"
)

// A router knows the node at which the routes of a client begin.
type router struct {
	network    *network
	crowdDelay func() time.Duration
	// The number of complete streams, and the node that has begun the last one.
	streams    atomic.Int32
	streamNode atomic.Pointer[node]
	move       atomic.Pointer[move]
}

// newRouter begins at the first node. A router without nodes must make no route. crowdDelay is
// above 0 in a large fleet.
func newRouter(network *network, crowdDelay func() time.Duration) *router {
	r := &router{network: network, crowdDelay: crowdDelay}
	if len(network.Nodes.entries) > 0 {
		r.moveTo(network.Nodes.first())
	}
	return r
}

// forRequest begins at the node of the stream. In a large fleet it stays there during an election.
func (r *router) forRequest() route {
	return route{router: r, move: r.move.Load(), current: *r.streamNode.Load(), followsStream: true}
}

// forWatcher begins at the node of the last stream.
func (r *router) forWatcher() route {
	return route{router: r, move: r.move.Load(), current: *r.streamNode.Load()}
}

// from begins at that node, and follows no move.
func (r *router) from(at node) route { return route{router: r, current: at} }

// countStream counts a complete stream, until end is called.
func (r *router) countStream() (end func()) {
	r.streams.Add(1)
	return func() { r.streams.Add(-1) }
}

// setStreamNode makes later routes begin at the node. Unlike MoveTo, it ends no attempt.
func (r *router) setStreamNode(at node) { r.streamNode.Store(&at) }

// A move says that a node has answered with a quorum while the client had no working stream.
// Attempts that still wait for another node then end, and their routes continue at this one.
type move struct {
	to node
	// It ends with the next move.
	lasts context.Context
	end   context.CancelFunc
}

func (r *router) moveTo(at node) {
	next := &move{to: at}
	next.lasts, next.end = context.WithCancel(context.Background())
	r.streamNode.Store(&at)
	if last := r.move.Swap(next); last != nil {
		last.end()
	}
}

// cancelAtMove calls cancel if the next move leads away from the node, until stop is called.
func (r *router) cancelAtMove(at node, cancel context.CancelFunc) (stop func() bool) {
	return context.AfterFunc(r.move.Load().lasts, func() {
		if r.move.Load().to != at {
			cancel()
		}
	})
}
