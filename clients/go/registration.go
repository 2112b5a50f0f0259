package brama

import (
	"encoding/json"
	"slices"
	"time"
)

// The pause after the cluster has refused a registration.
const registerPause = 10 * time.Second

// A registration is what the program has declared about a circuit. Its maps never change.
type registration struct {
	// Policy is the message Policy of types.proto, or nil if the program has declared none.
	Policy   json.RawMessage
	Metadata map[string]string
	// Follows says that the policy follows the deployment.
	Follows, IsAdaptive bool
	// Classes and OfflineRules decide while the cluster does not have the circuit. OfflineRules puts
	// the declared policy over the defaults.
	Classes      map[string]classRule
	OfflineRules func(defaults offlineRules) offlineRules
}

// declare replaces the registration. It takes the lock.
func (g *gate) declare(declared registration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if declared.Follows && !g.registration.Follows && !g.env.Cluster.IsAlone() {
		g.env.Requester.Register(g)
	}
	if g.registration = declared; g.view.missing() {
		g.view.classes, g.view.offline = declared.Classes, declared.OfflineRules(g.view.defaults)
		g.refresh(clock())
	}
}

// wantedWithRegistration is the entry of a Sync that also brings back an unregistered circuit.
func (g *gate) wantedWithRegistration() wantedCircuit {
	entry := wantedCircuit{Name: g.name}
	g.update(func(instant) { entry.Register = g.registerMessage() })
	return entry
}

// wanted is the entry of the circuit in a Sync.
func (g *gate) wanted() wantedCircuit {
	g.mu.Lock()
	defer g.mu.Unlock()
	entry := wantedCircuit{Name: g.name, Tag: g.view.tag, Seen: g.seen}
	if !g.unregistered && clock() >= g.registerAt {
		entry.Register = g.registerMessage()
	}
	return entry
}

// registerMessage needs the lock held. Client.sync adds the age of the process.
func (g *gate) registerMessage() *circuitRegistration {
	r := &g.registration
	return &circuitRegistration{
		Policy: r.Policy, Metadata: r.Metadata, Follow: r.Follows && !g.hasFollowed, Adaptive: r.IsAdaptive,
	}
}

// onRegistered follows the answer to a registration, and its views.
func (g *gate) onRegistered() {
	g.update(func(now instant) {
		if g.view.missing() && !g.unregistered {
			g.registerAt, g.awaitViewUntil = now.add(registerPause), 0
		}
	})
}

// awaitRegistration registers a missing circuit. It returns until when calls wait for its view.
func (g *gate) awaitRegistration(now instant) instant {
	if !g.unregistered && g.awaitViewUntil == 0 && now >= g.registerAt {
		g.awaitViewUntil = now.add(g.env.Settings.AcquireTimeout)
		g.env.Requester.Register(g)
	}
	return g.awaitViewUntil
}

func (g *gate) onFollowed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hasFollowed = true
}

// takeNote reports whether the log needs a note of this kind.
func (g *gate) takeNote(kind string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	// Later registrations of a policy that follows do not say so, so "kept" means nothing.
	if slices.Contains(g.noted, kind) || (kind == "kept" && g.registration.Follows) {
		return false
	}
	g.noted = append(g.noted, kind)
	return true
}

// followAfterRemoval follows each new view, with the lock held. It declares the policy again when a
// missing circuit returns: the process that has restored it can be older than this one.
func (g *gate) followAfterRemoval() {
	if g.view.missing() {
		g.hasFollowed = false
	} else if g.wasMissing && g.registration.Follows && !g.hasFollowed {
		g.env.Requester.Register(g)
	}
	g.wasMissing = g.view.missing()
}
