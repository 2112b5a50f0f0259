package admission

import (
	"encoding/json"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file creates a circuit in the cluster, with the policy that the program has declared. See
// "Registration" in docs/internals/protocol.md.

// The pause after the cluster has refused a registration.
const registerPause = 10 * time.Second

// A Registration is what the program has declared about a circuit. Its maps never change.
type Registration struct {
	// Policy is the message Policy of types.proto, or nil if the program has declared none.
	Policy   json.RawMessage
	Metadata map[string]string
	// The policy follows the deployment: by the program's choice, or else if the node agrees.
	Follows, FollowsByDefault bool
	IsAdaptive                bool
	// These decide while the circuit is missing. OfflineRules lays the policy over the defaults.
	Classes      map[string]base.ClassRule
	OfflineRules func(defaults OfflineRules) OfflineRules
}

func (r *Registration) mayFollow() bool { return r.Follows || r.FollowsByDefault }

// Declare replaces the registration. It takes the lock.
func (g *Gate) Declare(declared Registration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.declaresAdaptive.Store(declared.IsAdaptive)
	begins := (declared.Follows && !g.registration.Follows) || (declared.mayFollow() && !g.registration.mayFollow())
	if begins && !g.env.Alone.Load() {
		g.hasFollowed = false
		g.env.Requester.Register(g)
	}
	if g.registration = declared; g.view.missing() {
		g.view.classes, g.view.offline = declared.Classes, declared.OfflineRules(g.view.defaults)
		g.refresh(base.Now())
	}
}

// WantedWithRegistration is the entry of an explicit registration. It lacks Seen, so it also brings
// back an unregistered circuit.
func (g *Gate) WantedWithRegistration() base.WantedCircuit {
	entry := base.WantedCircuit{Name: g.name}
	g.update(func(base.Instant) { entry.Register = g.registerMessage() })
	return entry
}

// Wanted returns the circuit's entry for an ordinary Sync.
func (g *Gate) Wanted() base.WantedCircuit {
	g.mu.Lock()
	defer g.mu.Unlock()
	entry := base.WantedCircuit{Name: g.name, Tag: g.view.tag, Seen: g.seen}
	if !g.unregistered && base.Now() >= g.registerAt {
		entry.Register = g.registerMessage()
	}
	return entry
}

// registerMessage needs the lock held. The sender adds the age of the process.
func (g *Gate) registerMessage() *base.CircuitRegistration {
	r := &g.registration
	return &base.CircuitRegistration{
		Policy: r.Policy, Metadata: r.Metadata,
		Follow: r.Follows && !g.hasFollowed, FollowByDefault: r.FollowsByDefault && !g.hasFollowed,
	}
}

// OnRegistered runs after the answer to a registration, and after the views in it.
func (g *Gate) OnRegistered() {
	g.update(func(now base.Instant) {
		if g.view.missing() && !g.unregistered {
			g.registerAt, g.awaitViewUntil = now.Add(registerPause), 0
		}
	})
}

// needsRegistration reports whether the next call must register a missing circuit.
func (g *Gate) needsRegistration(now base.Instant) bool {
	return !g.unregistered && g.awaitViewUntil == 0 && now >= g.registerAt
}

// awaitRegistration registers a missing circuit. It returns until when calls wait for its view.
func (g *Gate) awaitRegistration(now base.Instant) base.Instant {
	if g.needsRegistration(now) {
		g.awaitViewUntil = now.Add(g.env.Settings.AcquireTimeout)
		g.env.Requester.Register(g)
	}
	return g.awaitViewUntil
}

// OnFollowed says that the cluster has answered a registration that follows the deployment.
func (g *Gate) OnFollowed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hasFollowed = true
}

// TakeNote reports whether a note of this kind must be logged, and remembers that it was.
func (g *Gate) TakeNote(kind string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	// Only the first registration follows the deployment, so "kept" for a later one would mislead.
	isLater := g.registration.Follows || (g.registration.FollowsByDefault && g.hasFollowed)
	if slices.Contains(g.noted, kind) || (kind == "kept" && isLater) {
		return false
	}
	g.noted = append(g.noted, kind)
	return true
}

// followAfterRemoval runs after each new view. If a missing circuit exists again, it sends the
// declared policy again, because a process with an older one may have created the circuit.
func (g *Gate) followAfterRemoval() {
	if g.view.missing() {
		g.hasFollowed = false
	} else if g.wasMissing && g.registration.mayFollow() && !g.hasFollowed {
		g.env.Requester.Register(g)
	}
	g.wasMissing = g.view.missing()
}
