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
	// The pause between requests for a permit while the circuit is offline, because these requests get
	// no answer.
	unansweredPause = time.Second
	// A permit waits so long for a call. Meanwhile no other process can use it.
	permitWaitLimit = time.Second
)

// acquire asks for one permit: "Probes" in docs/internals/protocol.md. It has a goroutine of its
// own, since the answer is needed also if the caller has left.
func (g *gate) acquire(life context.Context) {
	c, id, askedAt := g.client, randomID(), clock()
	ctx, cancel := context.WithTimeout(life, c.config.AcquireTimeout)
	defer cancel()
	var result permitResult
	unsure := false
	select {
	case c.acquiring <- struct{}{}:
		result, unsure = c.requestPermit(ctx, g, id)
		<-c.acquiring
	case <-ctx.Done():
	}

	var permit *grant
	var taken <-chan struct{}
	g.update(func(now instant) {
		answer, askAt := result.Answer, now.add(minAskPause)
		switch {
		case answer != nil && answer.Admitted:
			permit, askAt = newProbe(answer.Generation, g.current.epoch, answer.PermitID), 0
			permit.probing.Store(answer.PermitID != "")
			if g.permit = permit; permit.generation != g.current.generation || g.view.admit != admitAsk {
				g.returnPermit()
			}
		case answer != nil && answer.Generation == g.current.generation:
			askAt = max(askAt, now.add(result.Pause.duration()))
		case answer == nil && unsure:
			g.record(&grant{generation: noGeneration, epoch: g.current.epoch, permit: id}, &outcome{kind: ignored}, 1, now)
		}
		if answer != nil {
			g.unansweredAt = never
			g.reportOfflineCalls()
		} else if g.view.admit == admitAsk {
			g.unansweredAt = min(g.unansweredAt, askedAt.add(c.config.UnreachableAfter))
		}
		if now >= g.unansweredAt {
			askAt = now.add(unansweredPause)
		}
		g.acquiring, g.askAt, g.answers = false, askAt, g.answers+1
	})

	// If the caller has left, the next one can take the permit. Otherwise calls with deadlines
	// that are short beside a round trip would never probe.
	for until := clock().add(permitWaitLimit); permit != nil; sleep(life, until.since(clock()), taken) {
		g.mu.Lock()
		if g.permit == permit && (clock() >= until || life.Err() != nil) {
			g.returnPermit()
		}
		if taken = g.changes.channel(); g.permit != permit {
			g.mu.Unlock()
			return
		}
		g.mu.Unlock()
	}
}

// requestPermit also reports whether an attempt without an answer can have taken a permit.
func (c *Client) requestPermit(ctx context.Context, g *gate, id string) (result permitResult, unsure bool) {
	request := syncRequest{
		ClusterID: c.clusterID(), Circuits: []wantedCircuit{g.wanted()}, Acquire: []acquireRequest{{g.name, id}},
	}
	for route := c.route(); ctx.Err() == nil; {
		response, err := c.sync(ctx, route.node(ctx), request)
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

// giveUpPermit waits for the answer to a request for a permit, and returns an unused one.
func (g *gate) giveUpPermit(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for answers := g.answers; g.acquiring && g.answers == answers && ctx.Err() == nil; {
		changed := g.changes.channel()
		g.mu.Unlock()
		sleep(ctx, forever, changed)
		g.mu.Lock()
	}
	g.returnPermit()
}

// returnPermit needs the lock.
func (g *gate) returnPermit() {
	permit := g.permit
	if g.permit = nil; permit != nil && permit.permit != "" {
		now := clock()
		g.settle(now)
		g.record(permit, &outcome{kind: ignored}, 1, now)
		g.refresh(now)
	}
}
