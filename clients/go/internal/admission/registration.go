package admission

import (
	"encoding/json"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file creates a circuit in the cluster, with the policy that the program has declared.
//
// The cluster counts the calls of a circuit only after a client has *registered* it, with the
// policy that the program declares. Until then the circuit is *missing*. The cluster removes idle
// circuits, so a later call can have to register the circuit again. A circuit that somebody has
// *unregistered* on purpose must stay gone. For that, the client sends the field seen: the
// *revision* (the position in the cluster's log) at which it last saw the circuit exist. The
// cluster does not create a circuit that was unregistered after that revision.
//
// An existing circuit normally keeps its policy. A program can choose that its declared policy
// *follows the deployment* instead. The cluster then uses the policy of the service's process that
// has started last. For example, a rollout changes max_attempts from 5 to 10. The first new process
// sets 10, and a process that started earlier cannot set 5 again.
//
// If a declared policy does not apply, the node's answer has a *note* that says why. The client
// logs each kind of note once for a circuit.
//
// Terms:
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//
// A Sync is the request with which a client registers circuits, reports outcomes and reads views.
//
// See "Register" in docs/internals/protocol.md.

// The pause after the cluster has refused a registration.
const registerPause = 10 * time.Second

// A Registration is what the program has declared about a circuit. Its maps never change.
type Registration struct {
	// Policy is the message Policy of types.proto, or nil if the program has declared none.
	Policy   json.RawMessage
	Metadata map[string]string
	// Follows says that the policy follows the deployment.
	Follows bool
	// Classes and OfflineRules decide while the cluster does not have the circuit. Classes has the
	// declared rules for kinds of failures, such as "503". OfflineRules returns the rules of the
	// offline breaker: the given defaults, overridden by the declared policy.
	Classes      map[string]base.ClassRule
	OfflineRules func(defaults OfflineRules) OfflineRules
}

// Declare replaces the registration. It takes the lock.
func (g *Gate) Declare(declared Registration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if declared.Follows && !g.registration.Follows && !g.env.Alone.Load() {
		g.env.Requester.Register(g)
	}
	if g.registration = declared; g.view.missing() {
		g.view.classes, g.view.offline = declared.Classes, declared.OfflineRules(g.view.defaults)
		g.refresh(base.Now())
	}
}

// WantedWithRegistration returns the circuit's entry for a Sync, if the program registers the
// circuit explicitly. The entry lacks seen, so it also brings back an unregistered circuit.
func (g *Gate) WantedWithRegistration() base.WantedCircuit {
	entry := base.WantedCircuit{Name: g.name}
	g.update(func(base.Instant) { entry.Register = g.registerMessage() })
	return entry
}

// Wanted returns the circuit's entry for an ordinary Sync. Its tag identifies the gate's view, so
// that the node can leave out a view that has not changed.
func (g *Gate) Wanted() base.WantedCircuit {
	g.mu.Lock()
	defer g.mu.Unlock()
	entry := base.WantedCircuit{Name: g.name, Tag: g.view.tag, Seen: g.seen}
	if !g.unregistered && base.Now() >= g.registerAt {
		entry.Register = g.registerMessage()
	}
	return entry
}

// registerMessage returns the registration as a message, and needs the lock held. The sender adds
// the age of the process later, by which the cluster tells which process has started last.
func (g *Gate) registerMessage() *base.CircuitRegistration {
	r := &g.registration
	return &base.CircuitRegistration{Policy: r.Policy, Metadata: r.Metadata, Follow: r.Follows && !g.hasFollowed}
}

// OnRegistered runs after the answer to a registration, and after the views in it. If the circuit
// is still missing, the next attempt waits for registerPause.
func (g *Gate) OnRegistered() {
	g.update(func(now base.Instant) {
		if g.view.missing() && !g.unregistered {
			g.registerAt, g.awaitViewUntil = now.Add(registerPause), 0
		}
	})
}

// needsRegistration reports whether the next guarded call must register the circuit, given that the
// circuit is missing.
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
	// The note "kept" says that an existing circuit keeps its policy. Only the first registration
	// asks to follow the deployment, so the later ones can get this note. It is then misleading.
	if slices.Contains(g.noted, kind) || (kind == "kept" && g.registration.Follows) {
		return false
	}
	g.noted = append(g.noted, kind)
	return true
}

// followAfterRemoval runs after each new view, with the lock held. If a missing circuit exists
// again, it sends the declared policy again. The reason is that a process with an older policy may
// have created the circuit.
func (g *Gate) followAfterRemoval() {
	if g.view.missing() {
		g.hasFollowed = false
	} else if g.wasMissing && g.registration.Follows && !g.hasFollowed {
		g.env.Requester.Register(g)
	}
	g.wasMissing = g.view.missing()
}
