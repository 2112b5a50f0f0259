package brama

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A Client connects the circuits of a process to the cluster. A program needs only one.
type Client struct {
	config Config
	nodes  []endpoint
	info   clientInfo

	network    *network
	reporter   *reporter
	registrar  *registrar
	timekeeper *timekeeper
	callbacks  *mailbox[func()]
	acquiring  chan struct{}

	// The life of the goroutines.
	ctx  context.Context
	stop context.CancelCauseFunc
	// It is closed when the last goroutine ends after stop.
	done    chan struct{}
	closing atomic.Bool

	// The client is standalone or closed.
	alone atomic.Bool
	// The number of complete streams, and the index of the node that has begun the last one.
	streams, streamNode atomic.Int32
	// The goroutine for OnStateChange was started.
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
}

// Health is what a client knows about itself.
type Health struct {
	// Connected says that there are circuits, and that a node with a quorum sends their updates.
	Connected bool
	// Dropped is the number of outcomes that the client has given up.
	Dropped uint64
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
	}
	c := &Client{
		config: config, info: info,
		timekeeper: &timekeeper{wake: newSignal(), checks: map[*gate]instant{}},
		callbacks:  newMailbox[func()](), acquiring: make(chan struct{}, maxAcquiring), done: make(chan struct{}),
		gates: map[name]*gate{}, warnedAt: map[string]instant{},
	}
	if !config.Standalone {
		if c.nodes, err = config.nodes(); err != nil {
			return nil, err
		}
		if err := config.checkCredentials(c.nodes); err != nil {
			return nil, err
		}
	}
	c.network = &network{client: c, idle: map[endpoint][]*connection{}}
	c.reporter = newReporter(c)
	c.registrar = &registrar{client: c, wake: newSignal(), queued: map[*gate]bool{}}
	c.ctx, c.stop = context.WithCancelCause(context.Background())
	c.cluster.Store(new(string))
	c.pace.Store(&pace{MaxShare: 1})
	c.alone.Store(config.Standalone)
	if !config.Standalone {
		c.spawn(c.reporter.run)
		c.spawn(c.registrar.run)
		c.spawn(c.timekeeper.run)
	}
	return c, nil
}

// Health needs no request.
func (c *Client) Health() Health {
	c.declaring.Lock()
	defer c.declaring.Unlock()
	offline := slices.ContainsFunc(c.watchers, func(w *watcher) bool { return !w.connected() })
	return Health{len(c.watchers) > 0 && !offline && !c.alone.Load(), c.reporter.dropped.Load()}
}

// Flush reports all outcomes so far, and waits until the cluster has acknowledged them. If ctx
// ends before that, the error matches its error, and the client keeps trying.
func (c *Client) Flush(ctx context.Context) error {
	if c.alone.Load() {
		return nil
	}
	ctx, cancel := c.limit(ctx)
	defer cancel()
	return c.reporter.flush(ctx)
}

// Close flushes, ends all subscriptions, and returns when the goroutines and connections of the
// client have ended. The error says that outcomes are lost, or that a callback still runs. Local
// breakers decide about later calls. Close can be called more than once.
func (c *Client) Close(ctx context.Context) (err error) {
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	if c.closing.CompareAndSwap(false, true) {
		err = c.Flush(ctx)
		c.shutDown()
	}
	sleep(ctx, forever, c.done)
	// The flush can have used up the time. The goroutines end at once, unless a callback blocks.
	sleep(context.Background(), time.Second, c.done)
	select {
	case <-c.done:
		return err
	default:
		return cmp.Or(err, fmt.Errorf("brama: a callback or another Close still runs: %w", ctx.Err()))
	}
}

func (c *Client) shutDown() {
	c.network.close()
	c.declaring.Lock()
	defer c.declaring.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.alone.Store(true)
	if c.stop(ErrClosed); c.goroutines == 0 {
		close(c.done)
	}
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
func (c *Client) addGate(circuit name, declared registration, onStateChange func(string, State, State)) *gate {
	c.declaring.Lock()
	defer c.declaring.Unlock()
	if g := c.findGate(circuit); g != nil {
		return g
	}
	g := newGate(c, circuit, declared)
	if g.onStateChange = onStateChange; !c.alone.Load() {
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
			client: c, route: route{client: c, index: int(c.streamNode.Load())},
			offlineAt: clock().add(c.config.UnreachableAfter),
		}
		w.add(g)
		c.watchers = append(c.watchers, w)
		c.spawn(w.run)
	}
	c.registrar.add(g)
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

func (c *Client) logger() *slog.Logger { return cmp.Or(c.config.Logger, slog.Default()) }

// warn logs each message at most once in ten seconds, and else at the level debug. A handler is
// code of the program, so no lock may be held.
func (c *Client) warn(message string, attributes ...any) {
	level, now := slog.LevelDebug, clock()
	c.mu.Lock()
	if last, known := c.warnedAt[message]; !known || now.since(last) >= 10*time.Second {
		level, c.warnedAt[message] = slog.LevelWarn, now
	}
	c.mu.Unlock()
	c.logger().Log(context.Background(), level, "brama: "+message, attributes...)
}
