package admission

import (
	"context"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// While a circuit is half-open, the cluster hands out permits so that only a few calls of the whole
// fleet probe the dependency. This file asks for those permits, and passes them to calls. See
// "Probes" in docs/internals/protocol.md.

const (
	// The shortest pause after a request that has brought no permit.
	minAskPause = 20 * time.Millisecond
	// The pause between requests while the circuit is offline because they get no answer.
	unansweredPause = time.Second
	// The client keeps an unused permit for this time. Meanwhile no other process can use it.
	permitWaitLimit = time.Second
)

// decideProbe is decide while the view says to ask for a permit.
func (g *Gate) decideProbe(now base.Instant, call *caller) (*grant, base.Instant) {
	if g.probes.coversCall(now) {
		return nestedGrant, 0
	}
	if permit := g.permit; permit != nil {
		if g.permit = nil; permit.permit != "" {
			g.probes.begin(permit, now)
		}
		g.changes.Send()
		return permit, 0
	}
	// Even a call that has no time to wait causes a request. The next call can take that permit.
	if g.ask(now); now >= g.askAt && now < call.permit {
		return nil, call.permit
	}
	return g.decideBesideProbe(g.probes, now, call, !g.env.Cluster.IsUnreachable())
}

// ask begins a request for a permit, unless one runs or a pause lasts.
func (g *Gate) ask(now base.Instant) {
	if now >= g.askAt && !g.acquiring {
		g.acquiring = g.env.Requester.AskForPermit(g)
	}
}

// A PermitAnswer is the end of one request for a permit.
type PermitAnswer struct {
	ID      string
	AskedAt base.Instant
	// Result is empty if no node has answered.
	Result base.PermitResult
	// The cluster may have granted the permit without an answer, so the client gives it back.
	IsUnsure bool
}

// OnPermitAnswer ends the request of AskForPermit. It blocks while a permit waits for a call: for
// at most permitWaitLimit, or until life ends, which is the context of the whole client.
func (g *Gate) OnPermitAnswer(life context.Context, asked PermitAnswer) {
	var permit *grant
	g.update(func(now base.Instant) {
		answer, askAt := asked.Result.Answer, now.Add(minAskPause)
		switch {
		case answer != nil && answer.Admitted:
			permit, askAt = newProbe(answer.Generation, g.current.epoch, answer.PermitID), 0
			permit.probing.Store(answer.PermitID != "")
			if g.permit = permit; permit.generation != g.current.generation || g.view.admit != base.AdmitAsk {
				g.returnPermit()
			}
		case answer != nil && answer.Generation == g.current.generation:
			askAt = max(askAt, now.Add(asked.Result.Pause.Duration()))
		case answer == nil && asked.IsUnsure:
			g.record(&grant{generation: noGeneration, epoch: g.current.epoch, permit: asked.ID}, &outcome.Outcome{Kind: outcome.Ignored}, 1, now)
		}
		if answer != nil {
			g.unansweredAt = base.Never
		} else if g.view.admit == base.AdmitAsk {
			g.unansweredAt = min(g.unansweredAt, asked.AskedAt.Add(g.env.Settings.UnreachableAfter))
		}
		if now >= g.unansweredAt {
			askAt = now.Add(unansweredPause)
		}
		g.acquiring, g.askAt, g.answers = false, askAt, g.answers+1
	})

	// If the caller has left, the next one can take the permit. Otherwise calls that cannot wait as
	// long as a request takes would never probe.
	g.mu.Lock()
	defer g.mu.Unlock()
	for until := base.Now().Add(permitWaitLimit); permit != nil && g.permit == permit; {
		if rest := until.Since(base.Now()); rest > 0 && life.Err() == nil {
			g.changes.Wait(life, rest, &g.mu)
		} else {
			g.returnPermit()
		}
	}
}

// GiveUpPermit waits for a running request, and gives back the permit if no call has taken it.
func (g *Gate) GiveUpPermit(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for answers := g.answers; g.acquiring && g.answers == answers && ctx.Err() == nil; {
		g.changes.Wait(ctx, base.Forever, &g.mu)
	}
	g.returnPermit()
}

// returnPermit gives back the permit that no call has taken, if there is one. It needs the lock.
func (g *Gate) returnPermit() {
	permit := g.permit
	if g.permit = nil; permit != nil && permit.permit != "" {
		now := base.Now()
		g.settle(now)
		g.record(permit, &outcome.Outcome{Kind: outcome.Ignored}, 1, now)
		g.refresh(now)
	}
}
