package brama

import (
	"context"
	"log/slog"
	"net/http"
	"time"
)

const (
	firstPause   = 20 * time.Millisecond
	longestPause = 500 * time.Millisecond
)

// A route chooses the nodes for the attempts of one request or stream.
type route struct {
	router   *router
	current  node
	failures int
	// The route of a request begins at the node of the stream. In a crowd it stays there.
	followsStream bool
	token         string
	// It ends a pause, and can be nil.
	wake signal
	// The last move that the route knows. With nil, it follows none.
	move *move
}

// restart follows an attempt that has worked. The next failure begins a new first round.
func (r *route) restart() { r.failures = 0 }

// skipMoves makes the route follow only the moves from now on.
func (r *route) skipMoves() { r.move = r.router.move.Load() }

// node is that of the next attempt. It can wait for the lookup of a name.
func (r *route) node(ctx context.Context) node {
	if r.hasMoved() {
		r.move = r.router.move.Load()
		r.current = r.move.to
	}
	r.current = r.router.network.Nodes.confirm(ctx, r.current)
	return r.current
}

// hasMoved reports whether a new move leads away from the current node.
func (r *route) hasMoved() bool {
	last := r.router.move.Load()
	if r.move != nil && last.to == r.current {
		r.move = last
	}
	return r.move != nil && r.move != last
}

// next follows a failed attempt. It pauses after each round.
func (r *route) next(ctx context.Context, err *nodeError) {
	router := r.router
	router.network.Log.write(slog.LevelDebug, "a request has failed", "error", err)
	if r.hasMoved() {
		return
	}
	r.failures++
	next, count := router.network.Nodes.after(r.current)
	stays := r.followsStream && err.Reason == reasonNoLeader && router.crowdDelay() > 0 && router.streams.Load() > 0
	if rounds := r.failures / count; stays || r.failures%count == 0 {
		sleep(ctx, jitter(min(firstPause<<min(max(rounds-1, 0), 5), longestPause), 0.5, 1), r.wake)
	}
	if err.Status == http.StatusUnauthorized {
		router.network.Log.warn("the cluster does not accept the token", "error", err)
		if token := router.network.token(); token == r.token {
			sleep(ctx, time.Second, nil)
		} else {
			r.token = token
		}
	}
	if r.current = next; stays {
		r.current = *router.streamNode.Load()
	}
}

// endsRound reports whether the current attempt is at least the last one of the first round.
func (r *route) endsRound() bool {
	_, count := r.router.network.Nodes.after(r.current)
	return r.failures >= count-1
}
