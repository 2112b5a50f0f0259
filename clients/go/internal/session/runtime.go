// Package session connects the gates of a client to the cluster. It watches views, sends reports,
// registers circuits, and asks for permits.
//
// It does not know how a program guards its work.
package session

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
	"brama.example/brama.git/clients/go/internal/transport"
)

// Options are what a runtime needs from its client.
type Options struct {
	Settings *base.Settings
	// Logger can be nil. PublicError gives an error the type that its handler may inspect.
	Logger      *slog.Logger
	PublicError func(error) error
	// Endpoints are in the order of a round. A standalone client has none.
	Endpoints   []transport.Endpoint
	Credentials transport.Credentials
	// Service and Version describe the client to the nodes.
	Service, Version string
	// NewError makes the error that a rejected caller gets. It always returns the same type.
	NewError func(admission.Rejection) error
	// OnConnectivity follows each change between online and offline. It must not block, and can be
	// nil.
	OnConnectivity func(online bool)
}

// A Runtime has the gates of one client, and starts and ends the parts that serve them.
type Runtime struct {
	settings       *base.Settings
	log            *base.Log
	info           base.ClientInfo
	stalls         base.Stalls
	environment    admission.Environment
	onConnectivity func(online bool)

	nodes     *transport.Nodes
	network   *transport.HTTP
	router    *transport.Router
	reporter  *reporter
	requester *requester
	// requesting limits the concurrent requests of the program.
	requesting chan struct{}

	// The life of the goroutines.
	ctx  context.Context
	stop context.CancelCauseFunc
	// done is closed when the last goroutine ends after stop.
	done chan struct{}

	// The client is standalone or closed.
	alone     atomic.Bool
	lastError atomic.Pointer[transport.Error]
	// The instant of the last answer without a quorum since a watcher has connected, or 0.
	noQuorumAt atomic.Int64
	// These change only with applying held. The pointer to the id changes only with the id.
	applying sync.Mutex
	cluster  atomic.Pointer[string]
	pace     atomic.Pointer[base.Pace]

	// adding makes the creation of a gate one step.
	adding   sync.Mutex
	watchers []*watcher

	mu         sync.RWMutex
	gates      map[base.Name]*admission.Gate
	goroutines int

	// connecting puts the calls of onConnectivity in order.
	connecting sync.Mutex
	// What onConnectivity was told last, or nil.
	online          *bool
	offlineWatchers map[*watcher]bool
}

// NewRuntime returns a runtime that sends no report and no registration before Start.
func NewRuntime(options Options) *Runtime {
	host, _ := os.Hostname() // The name is only for people.
	rt := &Runtime{
		settings: options.Settings, onConnectivity: options.OnConnectivity,
		info: base.ClientInfo{
			Instance: base.RandomID(), Service: cmp.Or(options.Service, "go"), Host: cmp.Or(host, "unknown"),
			Version: "go/" + options.Version, PID: os.Getpid(),
		},
		nodes:      transport.NewNodes(options.Endpoints),
		requesting: make(chan struct{}, transport.MaxRequests), done: make(chan struct{}),
		gates: map[base.Name]*admission.Gate{}, offlineWatchers: map[*watcher]bool{},
	}
	rt.log = base.NewLog(options.Logger, options.PublicError, rt.Spawn)
	rt.network = transport.NewHTTP(transport.HTTPOptions{
		Nodes: rt.nodes, Credentials: options.Credentials, Log: rt.log, UserAgent: "brama-go/" + options.Version,
		Redact: outcome.PublicReason, OnAttempt: rt.noteAttempt,
	})
	rt.router, rt.reporter, rt.requester = transport.NewRouter(rt.network, rt.BusyNodeDelay), newReporter(rt), newRequester(rt)
	rt.environment = admission.Environment{
		Settings: rt.settings, Stalls: &rt.stalls, Cluster: rt, Reporter: rt.reporter, Requester: rt.requester,
		RejectionLog: admission.NewRejectionLog(rt.log), Alone: &rt.alone, NewError: options.NewError,
	}
	rt.ctx, rt.stop = context.WithCancelCause(context.Background())
	rt.cluster.Store(new(string))
	rt.pace.Store(&base.Pace{MaxShare: 1})
	if rt.settings.Standalone {
		rt.becomeAlone()
	}
	return rt
}

// Start begins the work in the background. A standalone client gets no goroutine.
func (rt *Runtime) Start() {
	rt.stalls.Start()
	if !rt.settings.Standalone {
		rt.Spawn(rt.reporter.run)
		rt.Spawn(rt.requester.run)
	}
}

func (rt *Runtime) becomeAlone() {
	rt.alone.Store(true)
	rt.log.WriteDirectly()
}

// IsAlone reports whether the client is standalone or closed.
func (rt *Runtime) IsAlone() bool { return rt.alone.Load() }

// Log writes to the program's logger.
func (rt *Runtime) Log() *base.Log { return rt.log }

// Life ends with ShutDown.
func (rt *Runtime) Life() context.Context { return rt.ctx }

// Ended is closed when the last goroutine has returned after ShutDown.
func (rt *Runtime) Ended() <-chan struct{} { return rt.done }

// ShutDown ends the connections and tells the goroutines to end. It must be called at most once.
func (rt *Runtime) ShutDown() {
	rt.network.Close()
	rt.stalls.Stop()
	rt.adding.Lock()
	defer rt.adding.Unlock()
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rt.becomeAlone()
	if rt.stop(base.ErrClosed); rt.goroutines == 0 {
		close(rt.done)
	}
}

// Spawn runs work in a goroutine for which Close waits. It returns false after Close.
func (rt *Runtime) Spawn(work func(context.Context)) bool {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.ctx.Err() != nil {
		return false
	}
	rt.goroutines++
	go func() {
		defer rt.onGoroutineEnd()
		work(rt.ctx)
	}()
	return true
}

func (rt *Runtime) onGoroutineEnd() {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.goroutines--; rt.goroutines == 0 && rt.ctx.Err() != nil {
		close(rt.done)
	}
}

// WithTimeout adds Settings.Timeout to a context without a deadline.
func (rt *Runtime) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, rt.settings.Timeout)
}

// Limit is the context for a request of the program. It has a deadline, and ends with the client.
func (rt *Runtime) Limit(parent context.Context) (context.Context, context.CancelFunc) {
	timed, stopTimer := rt.WithTimeout(parent)
	ctx, cancel := context.WithCancelCause(timed)
	if rt.ctx.Err() != nil {
		cancel(base.ErrClosed)
	}
	detach := context.AfterFunc(rt.ctx, func() { cancel(base.ErrClosed) })
	return ctx, func() {
		detach()
		cancel(nil)
		stopTimer()
	}
}

func (rt *Runtime) findGate(circuit base.Name) *admission.Gate {
	rt.mu.RLock()
	defer rt.mu.RUnlock()
	return rt.gates[circuit]
}

func (rt *Runtime) allGates() []*admission.Gate {
	rt.mu.RLock()
	defer rt.mu.RUnlock()
	return slices.Collect(maps.Values(rt.gates))
}

// AddGate returns the gate of a circuit that has none yet. It is registered and watched.
func (rt *Runtime) AddGate(circuit base.Name, declared admission.Registration, onChange admission.StateListener) *admission.Gate {
	rt.adding.Lock()
	defer rt.adding.Unlock()
	g := admission.NewGate(&rt.environment, circuit, declared, onChange)
	rt.mu.Lock()
	rt.gates[circuit] = g
	rt.mu.Unlock()
	if !rt.alone.Load() {
		rt.watch(g, base.Never)
		rt.requester.Register(g)
	}
	return g
}

// RemoveGates ends the views of gates that are forgotten.
func (rt *Runtime) RemoveGates(gates []*admission.Gate) {
	rt.adding.Lock()
	defer rt.adding.Unlock()
	rt.mu.Lock()
	for _, g := range gates {
		delete(rt.gates, g.Name())
	}
	rt.mu.Unlock()
	if len(gates) == 0 || rt.alone.Load() {
		return
	}
	// A watcher can only gain gates. So those that stay move to new watchers, which they fill.
	var moved []*admission.Gate
	offlineAt := base.Never
	rt.watchers = slices.DeleteFunc(rt.watchers, func(w *watcher) bool {
		watched, at, isRetired := w.retireUnlessFull()
		if isRetired {
			moved, offlineAt = append(moved, watched...), min(offlineAt, at)
		}
		return isRetired
	})
	for _, g := range slices.DeleteFunc(moved, (*admission.Gate).IsForgotten) {
		rt.watch(g, offlineAt)
	}
}

// watch needs adding held. A new watcher is offline from offlineAt at the latest.
func (rt *Runtime) watch(g *admission.Gate, offlineAt base.Instant) {
	if count := len(rt.watchers); count > 0 && rt.watchers[count-1].add(g) {
		return
	}
	life, retire := context.WithCancel(rt.ctx)
	w := &watcher{
		runtime: rt, added: base.NewSignal(), route: rt.router.ForWatcher(), stop: retire,
		offlineAt: min(offlineAt, base.Now().Add(rt.settings.UnreachableAfter)),
	}
	w.search = newSearch(w)
	w.add(g)
	rt.watchers = append(rt.watchers, w)
	rt.Spawn(func(context.Context) {
		w.run(life)
		rt.connecting.Lock()
		defer rt.connecting.Unlock()
		delete(rt.offlineWatchers, w)
	})
	rt.Spawn(func(context.Context) { w.search.run(life) })
}

func (rt *Runtime) identity() base.ClientInfo {
	info := rt.info
	info.Dropped = rt.reporter.dropped.Load()
	return info
}
