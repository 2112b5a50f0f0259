package session

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

const (
	// A node is silent after this part of a call's wait, within these limits.
	silencePart                     = 3
	shortestSilence, longestSilence = 25 * time.Millisecond, 250 * time.Millisecond
	// Without a quorum, each node is asked again after this time.
	searchInterval = time.Second
	// New circuits cause the next request sooner: after this time for each circuit of the last one.
	searchGapPerCircuit = 500 * time.Microsecond
	// An answer without a quorum describes the cluster for this long.
	noQuorumMemory = 5 * time.Second
)

// A nodeSearch reads views from further nodes while its watcher has no stream. It finds a node
// with a quorum beside a silent one, or else the newest modes: "A silent node" in
// docs/internals/protocol.md.
type nodeSearch struct {
	watcher *watcher
	wake    base.Signal

	// The holder of mu takes no other lock.
	mu sync.Mutex
	// The node of the watcher's attempt, and when that began by Stalls.RunningTime.
	inUse      transport.Node
	inUseSince base.Instant
	// The time after which a node is silent. It is 0 until a call needs a view.
	silentAfter time.Duration
	// The last request to each node since the watcher was connected.
	inquiries map[transport.Node]inquiry
	hasWinner bool
}

// An inquiry is one request of a nodeSearch.
type inquiry struct {
	began base.Instant
	// The request names so many of the watcher's first gates.
	gates              int
	running, hasQuorum bool
}

func newSearch(w *watcher) *nodeSearch {
	return &nodeSearch{watcher: w, wake: base.NewSignal(), inUseSince: base.Never, inquiries: map[transport.Node]inquiry{}}
}

// Need says that a call waits for a view for so long.
func (s *nodeSearch) Need(wait time.Duration) {
	silentAfter := min(max(wait/silencePart, shortestSilence), longestSilence)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.silentAfter == 0 || silentAfter < s.silentAfter {
		s.silentAfter = silentAfter
	}
	s.wake.Send()
}

// onAttempt precedes each attempt of the watcher.
func (s *nodeSearch) onAttempt(at transport.Node) {
	now := s.watcher.runtime.stalls.RunningTime()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inUse, s.inUseSince = at, now
	s.wake.Send()
}

func (s *nodeSearch) onConnected() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silentAfter, s.inUseSince, s.hasWinner = 0, base.Never, false
	clear(s.inquiries)
}

func (s *nodeSearch) run(ctx context.Context) {
	for ctx.Err() == nil {
		base.Sleep(ctx, s.step(), s.wake)
	}
}

// step begins the requests that are due, and returns the time until the next one is.
func (s *nodeSearch) step() time.Duration {
	w, rt := s.watcher, s.watcher.runtime
	s.mu.Lock()
	inUse, since, silentAfter := s.inUse, s.inUseSince, s.silentAfter
	s.mu.Unlock()
	if since == base.Never || w.connected() {
		return base.Forever
	}
	gates, nodes := w.watched(), rt.nodes.RoundAfter(inUse)
	isNeeded := silentAfter != 0 && slices.ContainsFunc(gates, (*admission.Gate).LacksView)
	switch untilOffline, lacksQuorum := w.untilOffline(), rt.LacksQuorum(base.Now()); {
	case lacksQuorum && (isNeeded || untilOffline <= 0):
		return s.askAll(nodes, gates)
	case lacksQuorum:
		return untilOffline // An election must not make a whole fleet ask all nodes.
	case isNeeded:
		return s.askOneByOne(slices.DeleteFunc(nodes, func(at transport.Node) bool { return at == inUse }), gates, since, silentAfter)
	}
	return base.Forever
}

// askOneByOne asks each node once, as soon as the one before it is silent or has failed.
func (s *nodeSearch) askOneByOne(nodes []transport.Node, gates []*admission.Gate, since base.Instant, silentAfter time.Duration) time.Duration {
	now := s.watcher.runtime.stalls.RunningTime()
	for _, at := range nodes {
		if wait := since.Add(silentAfter).Since(now); wait > 0 {
			return wait
		}
		if last, _ := s.askIfDue(at, gates, base.Forever); last.hasQuorum {
			break
		} else if last.running {
			since = last.began
		}
	}
	return base.Forever
}

// askAll keeps asking all nodes. A gate obeys their mode when none of them has a quorum.
func (s *nodeSearch) askAll(nodes []transport.Node, gates []*admission.Gate) time.Duration {
	next, answered := base.Forever, len(gates)
	for _, at := range nodes {
		last, wait := s.askIfDue(at, gates, searchInterval+s.watcher.runtime.BusyNodeDelay())
		if next, answered = min(next, wait), min(answered, last.gates); last.running || last.hasQuorum {
			answered = 0
		}
	}
	for _, g := range gates[:answered] {
		g.OnNoQuorum()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.inquiries, func(at transport.Node, last inquiry) bool { return !last.running && !slices.Contains(nodes, at) })
	return next
}

// askIfDue returns the last request to the node, and the time until the next one.
func (s *nodeSearch) askIfDue(at transport.Node, gates []*admission.Gate, interval time.Duration) (inquiry, time.Duration) {
	rt := s.watcher.runtime
	now := rt.stalls.RunningTime()
	s.mu.Lock()
	last := s.inquiries[at]
	if last.gates < len(gates) {
		interval = shortestSilence + time.Duration(last.gates)*searchGapPerCircuit
	}
	wait := last.began.Add(interval).Since(now)
	isDue := !last.running && wait <= 0
	if isDue {
		last = inquiry{began: now, gates: len(gates), running: true}
		s.inquiries[at] = last
	}
	s.mu.Unlock()
	if isDue {
		rt.Spawn(func(ctx context.Context) { s.ask(ctx, at, gates, last) })
	}
	if last.running {
		return last, base.Forever
	}
	return last, wait
}

func (s *nodeSearch) ask(ctx context.Context, at transport.Node, gates []*admission.Gate, sent inquiry) {
	rt := s.watcher.runtime
	address := rt.nodes.Confirm(ctx, at)
	hasQuorum, wins := s.watcher.readViews(ctx, address, gates, false) == nil, false
	s.mu.Lock()
	if s.inquiries[at] == sent {
		s.inquiries[at] = inquiry{began: sent.began, gates: sent.gates, hasQuorum: hasQuorum}
		wins, s.hasWinner = hasQuorum && !s.hasWinner, hasQuorum || s.hasWinner
	}
	s.mu.Unlock()
	if wins {
		rt.router.MoveTo(address)
	}
	s.wake.Send()
}
