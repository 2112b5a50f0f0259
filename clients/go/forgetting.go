package brama

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"brama.example/brama.git/clients/go/internal/admission"
)

// This file bounds the circuits of a client whose program makes names from its input.

// Above this number, a client forgets the idle ones of the half that was used least recently.
const maxCircuits = 10_000

// current is the circuit that takes the place of c now: c itself, unless the client has forgotten
// its name. It marks the name as used.
func (c *Circuit) current() *Circuit {
	used := c
	if c.gate.IsForgotten() {
		if used = c.successor.Load(); used == nil || used.gate.IsForgotten() {
			used = c.revive(cmp.Or(used, c).shared)
		}
	}
	used.shared.markUsed()
	return used
}

func (c *Circuit) revive(forgotten *sharedCircuit) *Circuit {
	forgotten.mu.Lock()
	declared := forgotten.declared
	forgotten.mu.Unlock()
	shared := c.client.addCircuit(forgotten.name, declared, nil)
	// The program can have named the circuit again meanwhile, without its policy.
	shared.mu.Lock()
	if reflect.DeepEqual(shared.declared.policy, Policy{}) && !reflect.DeepEqual(declared.policy, Policy{}) {
		shared.declared = declared
		shared.gate.Declare(declared.registration)
	}
	shared.mu.Unlock()
	next := &Circuit{client: c.client, handle: c, shared: shared, gate: shared.gate, limits: c.limits, classifier: c.classifier}
	c.successor.Store(next)
	return next
}

// markUsed writes only after a new name, so that the calls of a busy circuit share its cache line.
func (s *sharedCircuit) markUsed() {
	if now := s.client.added.Load(); s.usedAt.Load() != now {
		s.usedAt.Store(now)
	}
}

// forgetIdle needs c.declaring held.
func (c *Client) forgetIdle() {
	type use struct {
		*sharedCircuit
		at uint64
	}
	var uses []use
	c.mu.RLock()
	for shared := range maps.Values(c.circuits) {
		uses = append(uses, use{shared, shared.usedAt.Load()})
	}
	c.mu.RUnlock()
	slices.SortFunc(uses, func(a, b use) int { return cmp.Compare(a.at, b.at) })
	var gates []*admission.Gate
	for _, old := range uses[:len(uses)-c.maxCircuits/2] {
		if old.forget() {
			gates = append(gates, old.gate)
		}
	}
	c.mu.Lock()
	for _, g := range gates {
		delete(c.circuits, g.Name())
	}
	c.mu.Unlock()
	c.runtime.RemoveGates(gates)
	// If most circuits must stay, not each new name may cause a search.
	c.kept = len(uses) - len(gates)
}

// forget reports whether nothing listens to the circuit, waits for it, or needs its state.
func (s *sharedCircuit) forget() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listening.Lock()
	hasListener := len(s.listeners) > 0
	s.listening.Unlock()
	return !hasListener && s.gate.Forget()
}
