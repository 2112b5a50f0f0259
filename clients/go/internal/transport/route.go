package transport

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

const (
	firstPause   = 20 * time.Millisecond
	longestPause = 500 * time.Millisecond
)

// A Route chooses the nodes for the attempts of one request or stream.
type Route struct {
	router   *Router
	Current  Node
	failures int
	// The route of a request begins at the node of the stream. In a large fleet it stays there.
	followsStream bool
	token         string
	// Wake ends a pause, and can be nil.
	Wake base.Signal
	// The last move that the route knows. With nil, it follows none.
	move *move
}

// Restart follows an attempt that has worked. The next failure begins a new first round.
func (r *Route) Restart() { r.failures = 0 }

// SkipMoves makes the route follow only the moves from now on.
func (r *Route) SkipMoves() { r.move = r.router.move.Load() }

// Node returns the node of the next attempt. It can wait for the lookup of a name.
func (r *Route) Node(ctx context.Context) Node {
	if r.HasMoved() {
		r.move = r.router.move.Load()
		r.Current = r.move.to
	}
	r.Current = r.router.network.Nodes.Confirm(ctx, r.Current)
	return r.Current
}

// HasMoved reports whether a new move leads away from the current node.
func (r *Route) HasMoved() bool {
	last := r.router.move.Load()
	if r.move != nil && last.to == r.Current {
		r.move = last
	}
	return r.move != nil && r.move != last
}

// Next follows a failed attempt. It pauses after each round.
func (r *Route) Next(ctx context.Context, err *Error) {
	router := r.router
	router.network.Log.Write(slog.LevelDebug, "a request has failed", "error", err)
	if r.HasMoved() {
		return
	}
	r.failures++
	next, count := router.network.Nodes.after(r.Current)
	stays := r.followsStream && err.Reason == reasonNoLeader && router.busyNodeDelay() > 0 && router.streams.Load() > 0
	if rounds := r.failures / count; stays || r.failures%count == 0 {
		base.Sleep(ctx, base.Jitter(min(firstPause<<min(max(rounds-1, 0), 5), longestPause), 0.5, 1), r.Wake)
	}
	if err.Status == http.StatusUnauthorized {
		router.network.Log.Warn("the cluster does not accept the token", "error", err)
		if token := router.network.token(); token == r.token {
			base.Sleep(ctx, time.Second, nil)
		} else {
			r.token = token
		}
	}
	if r.Current = next; stays {
		r.Current = *router.streamNode.Load()
	}
}

// EndsRound reports whether the current attempt is at least the last one of the first round.
func (r *Route) EndsRound() bool {
	_, count := r.router.network.Nodes.after(r.Current)
	return r.failures >= count-1
}
