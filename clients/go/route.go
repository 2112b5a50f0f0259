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
	// From this spread_ms on, "Fleets of thousands" in docs/internals/protocol.md applies.
	crowdedSpread = 100 * time.Millisecond
)

// A route chooses the nodes for the attempts of one request or stream.
type route struct {
	client   *Client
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

func (c *Client) route() route {
	return route{client: c, move: c.move.Load(), current: *c.streamNode.Load(), followsStream: true}
}

// node is that of the next attempt. It can wait for the lookup of a name.
func (r *route) node(ctx context.Context) node {
	if r.hasMoved() {
		r.move = r.client.move.Load()
		r.current = r.move.to
	}
	r.current = r.client.nodes.confirm(ctx, r.current)
	return r.current
}

// hasMoved reports whether a new move leads away from the current node.
func (r *route) hasMoved() bool {
	last := r.client.move.Load()
	if r.move != nil && last.to == r.current {
		r.move = last
	}
	return r.move != nil && r.move != last
}

// next follows a failed attempt. It pauses after each round.
func (r *route) next(ctx context.Context, err *ClusterError) {
	c := r.client
	c.log(slog.LevelDebug, "a request has failed", "error", err)
	if r.hasMoved() {
		return
	}
	r.failures++
	next, count := c.nodes.after(r.current)
	stays := r.followsStream && err.Reason == reasonNoLeader && c.crowdDelay() > 0 && c.streams.Load() > 0
	if rounds := r.failures / count; stays || r.failures%count == 0 {
		sleep(ctx, jitter(min(firstPause<<min(max(rounds-1, 0), 5), longestPause), 0.5, 1), r.wake)
	}
	if err.Status == http.StatusUnauthorized {
		c.warn("the cluster does not accept the token", "error", err)
		if token := c.network.token(); token == r.token {
			sleep(ctx, time.Second, nil)
		} else {
			r.token = token
		}
	}
	if r.current = next; stays {
		r.current = *c.streamNode.Load()
	}
}

// endsRound reports whether the current attempt is at least the last one of the first round.
func (r *route) endsRound() bool {
	_, count := r.client.nodes.after(r.current)
	return r.failures >= count-1
}

// crowdDelay is what a client of a large fleet adds to its timeouts, and else 0.
func (c *Client) crowdDelay() time.Duration {
	if spread := c.pace.Load().Spread.duration(); spread >= crowdedSpread {
		return 2 * spread
	}
	return 0
}

func (c *Client) attemptTimeout() time.Duration { return 2*time.Second + c.crowdDelay() }

// nodeTimeout is timeout_ms: a little less than the client waits.
func nodeTimeout(timeout time.Duration) int64 {
	return min(max((timeout-timeout/20).Milliseconds(), 1), 60_000)
}
