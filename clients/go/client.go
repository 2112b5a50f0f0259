package brama

import (
	"cmp"
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// A Client connects the circuits of a process to the cluster. A program needs only one.
type Client struct {
	config Config
	nodes  nodes
	info   clientInfo
	stalls stalls

	network      *network
	reporter     *reporter
	requester    *requester
	timekeeper   *timekeeper
	callbacks    *mailbox[func()]
	logs         *mailbox[func()]
	rejectionLog *rejectionLog
	// These limit the concurrent requests for permits, and those of the program.
	acquiring, requesting chan struct{}

	// The life of the goroutines.
	ctx  context.Context
	stop context.CancelCauseFunc
	// It is closed when the last goroutine ends after stop.
	done    chan struct{}
	closing atomic.Bool

	// The client is standalone or closed.
	alone atomic.Bool
	// The number of complete streams, and the node that has begun the last one.
	streams    atomic.Int32
	streamNode atomic.Pointer[node]
	move       atomic.Pointer[move]
	lastError  atomic.Pointer[ClusterError]
	// The instant of the last answer without a quorum since a watcher has connected, or 0.
	noQuorumAt atomic.Int64
	// The goroutine for OnStateChange and OnConnectivity was started.
	hasCallbacks atomic.Bool
	// These change only with applying held. The pointer to the id changes only with the id.
	applying sync.Mutex
	cluster  atomic.Pointer[string]
	pace     atomic.Pointer[pace]

	// declaring makes the creation of a gate one step.
	declaring sync.Mutex
	watchers  []*watcher

	mu            sync.RWMutex
	gates         map[name]*gate
	subscriptions []*Subscription
	goroutines    int
	warnedAt      map[string]instant
	// The options of which a standalone client has warned.
	ignoredOptions map[string]bool
	// What OnConnectivity was told last, or nil.
	online          *bool
	offlineWatchers map[*watcher]bool

	results resultTypes
}

// NewClient returns a client without waiting for the cluster. It connects when it has a circuit.
// Each error matches [ErrConfig].
func NewClient(config Config) (*Client, error) {
	config, err := config.complete()
	if err != nil {
		return nil, err
	}
	host, _ := os.Hostname() // The name is only for people.
	info := clientInfo{
		Instance: randomID(), Service: cmp.Or(config.Service, "go"), Host: cmp.Or(host, "unknown"), Version: "go/" + Version,
		PID: os.Getpid(),
	}
	c := &Client{
		config: config, info: info,
		timekeeper: &timekeeper{wake: newSignal(), checks: map[*gate]instant{}},
		callbacks:  newMailbox[func()](), logs: newMailbox[func()](), done: make(chan struct{}),
		acquiring: make(chan struct{}, maxAcquiring), requesting: make(chan struct{}, maxRequests),
		gates: map[name]*gate{}, warnedAt: map[string]instant{},
		ignoredOptions: map[string]bool{}, offlineWatchers: map[*watcher]bool{},
	}
	if !config.Standalone {
		endpoints, err := config.nodes()
		if err != nil {
			return nil, err
		}
		if err := config.checkCredentials(endpoints); err != nil {
			return nil, err
		}
		for _, e := range endpoints {
			c.nodes.add(e)
		}
		c.moveTo(c.nodes.first())
	}
	c.network = &network{client: c, idle: map[node][]*connection{}}
	c.reporter = newReporter(c)
	c.rejectionLog = &rejectionLog{client: c, waiting: map[*loggedCircuit]bool{}}
	c.requester = &requester{client: c, wake: newSignal(), queued: map[*gate]bool{}}
	c.ctx, c.stop = context.WithCancelCause(context.Background())
	c.cluster.Store(new(string))
	c.pace.Store(&pace{MaxShare: 1})
	c.alone.Store(config.Standalone)
	c.stalls.start()
	if !config.Standalone {
		if config.OnConnectivity != nil {
			c.startCallbacks()
		}
		c.spawn(c.writeLogs)
		c.spawn(c.reporter.run)
		c.spawn(c.requester.run)
		c.spawn(c.timekeeper.run)
	}
	return c, nil
}

// spawn runs work in a goroutine for which Close waits. It returns false after Close.
func (c *Client) spawn(work func(context.Context)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.goroutines++
	go func() {
		defer c.onGoroutineEnd()
		work(c.ctx)
	}()
	return true
}

func (c *Client) onGoroutineEnd() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.goroutines--; c.goroutines == 0 && c.ctx.Err() != nil {
		close(c.done)
	}
}

func (c *Client) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, c.config.Timeout)
}

// limit is the context for a request of the program. It has a deadline, and ends with the client.
func (c *Client) limit(parent context.Context) (context.Context, context.CancelFunc) {
	timed, stopTimer := c.withTimeout(parent)
	ctx, cancel := context.WithCancelCause(timed)
	if c.ctx.Err() != nil {
		cancel(ErrClosed)
	}
	detach := context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })
	return ctx, func() {
		detach()
		cancel(nil)
		stopTimer()
	}
}

func (c *Client) findGate(circuit name) *gate {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.gates[circuit]
}

func (c *Client) allGates() []*gate {
	c.mu.RLock()
	defer c.mu.RUnlock()
	gates := make([]*gate, 0, len(c.gates))
	for _, g := range c.gates {
		gates = append(gates, g)
	}
	return gates
}

// addGate returns the gate of the circuit. A new one is registered and watched.
func (c *Client) addGate(circuit name, declared registration, listeners []listener) *gate {
	c.declaring.Lock()
	defer c.declaring.Unlock()
	if g := c.findGate(circuit); g != nil {
		return g
	}
	g := newGate(c, circuit, declared)
	if g.listeners = listeners; !c.alone.Load() {
		g.offlineAt = clock().add(c.config.UnreachableAfter)
	}
	c.mu.Lock()
	c.gates[circuit] = g
	c.mu.Unlock()
	if !c.alone.Load() {
		c.connect(g)
	}
	return g
}

// connect needs declaring held.
func (c *Client) connect(g *gate) {
	if count := len(c.watchers); count == 0 || !c.watchers[count-1].add(g) {
		w := &watcher{
			client: c, added: newSignal(), route: route{client: c, move: c.move.Load(), current: *c.streamNode.Load()},
			offlineAt: clock().add(c.config.UnreachableAfter),
		}
		w.search = newSearch(w)
		w.add(g)
		c.watchers = append(c.watchers, w)
		c.spawn(w.run)
		c.spawn(w.search.run)
	}
	c.requester.add(g)
}

func (c *Client) identity() clientInfo {
	info := c.info
	info.Dropped = c.reporter.dropped.Load()
	return info
}

func (c *Client) clusterID() string { return *c.cluster.Load() }

func (c *Client) reportInterval() time.Duration {
	return max(c.config.ReportInterval, c.pace.Load().Report.duration())
}
