package brama

import (
	"cmp"
	"context"
	"os"
	"sync"
	"sync/atomic"
)

// runtimeOptions are what a runtime needs from its client.
type runtimeOptions struct {
	Settings *clientSettings
	Log      *clientLog
	// Endpoints are in the order of a round. A standalone client has none.
	Endpoints   []endpoint
	Credentials credentials
	// Service and Version describe the client to the nodes.
	Service, Version string
	// NewError makes the error that a rejected caller gets. It always returns the same type.
	NewError func(gateRejection) error
	// OnConnectivity follows each change between online and offline. It must not block, and can be nil.
	OnConnectivity func(online bool)
}

// A clientRuntime has the gates of one client, and starts and ends the parts that serve them.
type clientRuntime struct {
	settings       *clientSettings
	log            *clientLog
	info           clientInfo
	stalls         stalls
	environment    environment
	onConnectivity func(online bool)

	nodes      *nodes
	network    *network
	router     *router
	reporter   *reporter
	requester  *requester
	timekeeper *timekeeper
	// It limits the concurrent requests of the program.
	requesting chan struct{}

	// The life of the goroutines.
	ctx  context.Context
	stop context.CancelCauseFunc
	// It is closed when the last goroutine ends after stop.
	done chan struct{}

	// The client is standalone or closed.
	alone     atomic.Bool
	lastError atomic.Pointer[nodeError]
	// The instant of the last answer without a quorum since a watcher has connected, or 0.
	noQuorumAt atomic.Int64
	// These change only with applying held. The pointer to the id changes only with the id.
	applying sync.Mutex
	cluster  atomic.Pointer[string]
	pace     atomic.Pointer[pace]

	// adding makes the creation of a gate one step.
	adding   sync.Mutex
	watchers []*watcher

	mu         sync.RWMutex
	gates      map[name]*gate
	goroutines int
	// What onConnectivity was told last, or nil.
	online          *bool
	offlineWatchers map[*watcher]bool
}

// newRuntime returns a runtime that sends no report and no registration before Start.
func newRuntime(options runtimeOptions) *clientRuntime {
	host, _ := os.Hostname() // The name is only for people.
	rt := &clientRuntime{
		settings: options.Settings, log: options.Log, onConnectivity: options.OnConnectivity,
		info: clientInfo{
			Instance: randomID(), Service: cmp.Or(options.Service, "go"), Host: cmp.Or(host, "unknown"),
			Version: "go/" + options.Version, PID: os.Getpid(),
		},
		nodes: newNodes(options.Endpoints), timekeeper: &timekeeper{wake: newSignal(), checks: map[*gate]instant{}},
		requesting: make(chan struct{}, maxRequests), done: make(chan struct{}),
		gates: map[name]*gate{}, offlineWatchers: map[*watcher]bool{},
	}
	rt.network = newNetwork(networkOptions{
		Nodes: rt.nodes, Credentials: options.Credentials, Log: rt.log, UserAgent: "brama-go/" + options.Version,
		Redact: publicReason, OnAttempt: rt.noteAttempt,
	})
	rt.router, rt.reporter, rt.requester = newRouter(rt.network, rt.CrowdDelay), newReporter(rt), newRequester(rt)
	rt.environment = environment{
		Settings: rt.settings, Stalls: &rt.stalls, Cluster: rt, Reporter: rt.reporter, Requester: rt.requester,
		Timekeeper: rt.timekeeper, RejectionLog: newRejectionLog(rt.log, rt), NewError: options.NewError,
	}
	rt.ctx, rt.stop = context.WithCancelCause(context.Background())
	rt.cluster.Store(new(string))
	rt.pace.Store(&pace{MaxShare: 1})
	if rt.settings.Standalone {
		rt.becomeAlone()
	}
	return rt
}

// start begins the work in the background. A standalone client gets no goroutine.
func (rt *clientRuntime) start() {
	rt.stalls.start()
	if !rt.settings.Standalone {
		rt.Spawn(rt.log.run)
		rt.Spawn(rt.reporter.run)
		rt.Spawn(rt.requester.run)
		rt.Spawn(rt.timekeeper.run)
	}
}

func (rt *clientRuntime) becomeAlone() {
	rt.alone.Store(true)
	rt.log.writeDirectly()
}

// IsAlone reports whether the client is standalone or closed.
func (rt *clientRuntime) IsAlone() bool { return rt.alone.Load() }

// IsStopped reports whether ShutDown was called.
func (rt *clientRuntime) IsStopped() bool { return rt.ctx.Err() != nil }

// life ends with ShutDown.
func (rt *clientRuntime) life() context.Context { return rt.ctx }

// ended is closed when the last goroutine has returned after ShutDown.
func (rt *clientRuntime) ended() <-chan struct{} { return rt.done }

// shutDown ends the connections and tells the goroutines to end. It must be called at most once.
func (rt *clientRuntime) shutDown() {
	rt.network.close()
	rt.stalls.stop()
	rt.adding.Lock()
	defer rt.adding.Unlock()
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rt.becomeAlone()
	if rt.stop(errClosed); rt.goroutines == 0 {
		close(rt.done)
	}
}

// Spawn runs work in a goroutine for which Close waits. It returns false after Close.
func (rt *clientRuntime) Spawn(work func(context.Context)) bool {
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

func (rt *clientRuntime) onGoroutineEnd() {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.goroutines--; rt.goroutines == 0 && rt.ctx.Err() != nil {
		close(rt.done)
	}
}

func (rt *clientRuntime) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, rt.settings.Timeout)
}

// limit is the context for a request of the program. It has a deadline, and ends with the client.
func (rt *clientRuntime) limit(parent context.Context) (context.Context, context.CancelFunc) {
	timed, stopTimer := rt.withTimeout(parent)
	ctx, cancel := context.WithCancelCause(timed)
	if rt.ctx.Err() != nil {
		cancel(errClosed)
	}
	detach := context.AfterFunc(rt.ctx, func() { cancel(errClosed) })
	return ctx, func() {
		detach()
		cancel(nil)
		stopTimer()
	}
}

func (rt *clientRuntime) findGate(circuit name) *gate {
	rt.mu.RLock()
	defer rt.mu.RUnlock()
	return rt.gates[circuit]
}

func (rt *clientRuntime) allGates() []*gate {
	rt.mu.RLock()
	defer rt.mu.RUnlock()
	gates := make([]*gate, 0, len(rt.gates))
	for _, g := range rt.gates {
		gates = append(gates, g)
	}
	return gates
}

// addGate returns the gate of a circuit that has none yet. It is registered and watched.
func (rt *clientRuntime) addGate(circuit name, declared registration, onChange stateListener) *gate {
	rt.adding.Lock()
	defer rt.adding.Unlock()
	g := newGate(&rt.environment, circuit, declared, onChange)
	rt.mu.Lock()
	rt.gates[circuit] = g
	rt.mu.Unlock()
	if !rt.alone.Load() {
		rt.connect(g)
	}
	return g
}

// connect needs adding held.
func (rt *clientRuntime) connect(g *gate) {
	if count := len(rt.watchers); count == 0 || !rt.watchers[count-1].add(g) {
		w := &watcher{
			runtime: rt, added: newSignal(), route: rt.router.forWatcher(),
			offlineAt: clock().add(rt.settings.UnreachableAfter),
		}
		w.search = newSearch(w)
		w.add(g)
		rt.watchers = append(rt.watchers, w)
		rt.Spawn(w.run)
		rt.Spawn(w.search.run)
	}
	rt.requester.Register(g)
}

func (rt *clientRuntime) identity() clientInfo {
	info := rt.info
	info.Dropped = rt.reporter.dropped.Load()
	return info
}
