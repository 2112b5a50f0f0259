package brama

import (
	"context"
	"time"
)

const (
	// Further circuits wait for their turn, so that a client has few connections.
	maxAcquiring = 16
	// The shortest pause after a request that has brought no permit.
	minAskPause = 20 * time.Millisecond
)

// acquire asks for one permit: "Probes" in docs/protocol.md. It has a goroutine of its own, since
// the answer is needed also if the caller has left.
func (g *gate) acquire(ctx context.Context) {
	c, id := g.client, randomID()
	ctx, cancel := context.WithTimeout(ctx, c.config.AcquireTimeout)
	defer cancel()
	var result permitResult
	unsure := false
	select {
	case c.acquiring <- struct{}{}:
		result, unsure = c.requestPermit(ctx, g, id)
		<-c.acquiring
	case <-ctx.Done():
	}

	g.update(func(now instant) {
		answer, wait := result.Answer, minAskPause
		switch {
		case answer != nil && answer.Admitted:
			g.permit, wait = &grant{answer.Generation, g.current.epoch, answer.PermitID}, 0
			g.returnUnusedPermit()
		case answer != nil && answer.Generation == g.current.generation:
			wait = max(wait, result.Pause.duration())
		case answer == nil && unsure:
			g.record(&grant{noGeneration, g.current.epoch, id}, &outcome{kind: ignored}, 1, now)
		}
		g.acquiring, g.askAt = false, now.add(wait)
	})
}

// requestPermit also reports whether an attempt without an answer can have taken a permit.
func (c *Client) requestPermit(ctx context.Context, g *gate, id string) (result permitResult, unsure bool) {
	request := syncRequest{
		ClusterID: c.clusterID(), Circuits: []wantedCircuit{g.wanted()}, Acquire: []acquireRequest{{g.name, id}},
	}
	for route := c.route(); ctx.Err() == nil; {
		response, err := c.sync(ctx, route.node(), request)
		if err == nil {
			result = response.Permits[0]
			return result, unsure || (result.Error != nil && result.Error.Reason == reasonUnknown)
		} else if !err.temporary() {
			c.warn("cannot get the permit for a probe", "circuit", g.name.String(), "error", err)
			break
		}
		unsure = unsure || err.MaybeApplied()
		route.next(ctx, err)
	}
	return result, unsure
}

// returnUnusedPermit needs the lock.
func (g *gate) returnUnusedPermit() {
	permit := g.permit
	if permit == nil || (g.waiters > 0 && permit.generation == g.current.generation) {
		return
	}
	if g.permit = nil; permit.permit != "" {
		now := clock()
		g.settle(now)
		g.record(permit, &outcome{kind: ignored}, 1, now)
		g.refresh(now)
	}
}
