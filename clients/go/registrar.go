package brama

import (
	"context"
	"slices"
	"sync"
)

// A registration with all its metadata can have 200 KiB in JSON.
const registrationBytes = 128 << 10

// The requester registers circuits: "Register" in docs/internals/protocol.md.
type requester struct {
	client *Client
	wake   signal

	mu     sync.Mutex
	queue  []*gate
	queued map[*gate]bool
}

func (r *requester) add(g *gate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.queued[g] {
		r.queued[g], r.queue = true, append(r.queue, g)
		r.wake.send()
	}
}

func (r *requester) run(ctx context.Context) {
	for ctx.Err() == nil {
		if !r.registerSome(ctx) {
			sleep(ctx, forever, r.wake)
		}
	}
}

// registerSome reports whether there was a circuit to register.
func (r *requester) registerSome(ctx context.Context) bool {
	c := r.client
	for route := c.route(); ctx.Err() == nil; {
		gates, entries := r.first()
		if len(gates) == 0 {
			return false
		}
		_, err := c.sync(ctx, route.node(ctx), syncRequest{ClusterID: c.clusterID(), Circuits: entries})
		if err != nil && err.temporary() {
			route.next(ctx, err)
			continue
		} else if err != nil {
			c.warn("cannot register circuits", "error", err)
		}
		r.mu.Lock()
		r.queue = r.queue[len(gates):]
		for _, g := range gates {
			delete(r.queued, g)
		}
		r.mu.Unlock()
		for _, g := range gates {
			g.onRegistered()
		}
		break
	}
	return true
}

// first is the part of the queue that fits into one request. Calls wait for it, so it is small.
func (r *requester) first() (gates []*gate, entries []wantedCircuit) {
	r.mu.Lock()
	gates = slices.Clone(r.queue[:min(len(r.queue), 64)])
	r.mu.Unlock()
	for size := 0; len(entries) < len(gates) && size < registrationBytes; {
		entry := gates[len(entries)].wanted()
		entries, size = append(entries, entry), size+len(encode(entry))
	}
	return gates[:len(entries)], entries
}
