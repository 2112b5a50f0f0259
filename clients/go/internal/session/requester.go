package session

import (
	"context"
	"slices"
	"sync"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

const (
	// A registration with all its metadata can have 200 KiB in JSON.
	registrationBytes = 128 << 10
	// Further requests for permits wait, so that a client has few connections.
	maxAcquiring = 16
)

// The requester registers circuits and asks for permits: "Register" and "Probes" in
// docs/internals/protocol.md.
type requester struct {
	runtime *Runtime
	wake    base.Signal
	// acquiring limits the concurrent requests for permits.
	acquiring chan struct{}

	mu     sync.Mutex
	queue  []*admission.Gate
	queued map[*admission.Gate]bool
}

func newRequester(rt *Runtime) *requester {
	return &requester{runtime: rt, wake: base.NewSignal(), acquiring: make(chan struct{}, maxAcquiring), queued: map[*admission.Gate]bool{}}
}

// Register puts the circuit into the queue, unless it is there.
func (r *requester) Register(g *admission.Gate) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.queued[g] {
		r.queued[g], r.queue = true, append(r.queue, g)
		r.wake.Send()
	}
}

func (r *requester) run(ctx context.Context) {
	for ctx.Err() == nil {
		if !r.registerSome(ctx) {
			base.Sleep(ctx, base.Forever, r.wake)
		}
	}
}

// registerSome reports whether there was a circuit to register.
func (r *requester) registerSome(ctx context.Context) bool {
	rt := r.runtime
	for route := rt.router.ForRequest(); ctx.Err() == nil; {
		gates, entries := r.first()
		if len(gates) == 0 {
			return false
		}
		_, err := rt.sync(ctx, route.Node(ctx), base.SyncRequest{ClusterID: rt.ClusterID(), Circuits: entries})
		if err != nil && err.Temporary() {
			route.Next(ctx, err)
			continue
		} else if err != nil {
			rt.log.Warn("cannot register circuits", "error", err)
		}
		r.mu.Lock()
		r.queue = r.queue[len(gates):]
		for _, g := range gates {
			delete(r.queued, g)
		}
		r.mu.Unlock()
		for _, g := range gates {
			g.OnRegistered()
		}
		break
	}
	return true
}

// first is the part of the queue that fits into one request. Calls wait for it, so it is small.
func (r *requester) first() (gates []*admission.Gate, entries []base.WantedCircuit) {
	r.mu.Lock()
	gates = slices.Clone(r.queue[:min(len(r.queue), 64)])
	r.mu.Unlock()
	for size := 0; len(entries) < len(gates) && size < registrationBytes; {
		entry := gates[len(entries)].Wanted()
		entries, size = append(entries, entry), size+len(base.Encode(entry))
	}
	return gates[:len(entries)], entries
}

// AskForPermit starts a goroutine, since the answer is needed also if the caller has left. It
// returns false after ShutDown.
func (r *requester) AskForPermit(g *admission.Gate) bool {
	return r.runtime.Spawn(func(life context.Context) {
		answer := admission.PermitAnswer{ID: base.RandomID(), AskedAt: base.Now()}
		ctx, cancel := context.WithTimeout(life, r.runtime.settings.AcquireTimeout)
		defer cancel()
		select {
		case r.acquiring <- struct{}{}:
			answer.Result, answer.IsUnsure = r.requestPermit(ctx, g, answer.ID)
			<-r.acquiring
		case <-ctx.Done():
		}
		g.OnPermitAnswer(life, answer)
	})
}

// requestPermit also reports whether an attempt without an answer can have taken a permit.
func (r *requester) requestPermit(ctx context.Context, g *admission.Gate, id string) (result base.PermitResult, unsure bool) {
	rt := r.runtime
	request := base.SyncRequest{
		ClusterID: rt.ClusterID(), Circuits: []base.WantedCircuit{g.Wanted()}, Acquire: []base.AcquireRequest{{Name: g.Name(), PermitID: id}},
	}
	for route := rt.router.ForRequest(); ctx.Err() == nil; {
		response, err := rt.sync(ctx, route.Node(ctx), request)
		if err == nil {
			result = response.Permits[0]
			return result, unsure || (result.Error != nil && result.Error.Reason == transport.ReasonUnknown)
		} else if !err.Temporary() {
			rt.log.Warn("cannot get the permit for a probe", "circuit", g.Name().String(), "error", err)
			break
		}
		unsure = unsure || err.MaybeApplied()
		route.Next(ctx, err)
	}
	return result, unsure
}
