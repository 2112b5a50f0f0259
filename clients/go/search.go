package brama

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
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
// with a quorum beside a silent one, or else the newest modes.
type nodeSearch struct {
	watcher *watcher
	wake    signal

	// Its holder takes no other lock.
	mu sync.Mutex
	// The node of the watcher's attempt, and when that began by Client.runningTime.
	inUse      node
	inUseSince instant
	// The time after which a node is silent. It is 0 until a call needs a view.
	silentAfter time.Duration
	// The last request to each node since the watcher was connected.
	inquiries map[node]inquiry
	hasWinner bool
}

// An inquiry is one request of a search.
type inquiry struct {
	began instant
	// It names so many of the watcher's first gates.
	gates              int
	running, hasQuorum bool
}

func newSearch(w *watcher) *nodeSearch {
	return &nodeSearch{watcher: w, wake: newSignal(), inUseSince: never, inquiries: map[node]inquiry{}}
}

// Need says that a call waits for a view for so long.
func (s *nodeSearch) Need(wait time.Duration) {
	silentAfter := min(max(wait/silencePart, shortestSilence), longestSilence)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.silentAfter == 0 || silentAfter < s.silentAfter {
		s.silentAfter = silentAfter
	}
	s.wake.send()
}

// onAttempt precedes each attempt of the watcher.
func (s *nodeSearch) onAttempt(at node) {
	now := s.watcher.runtime.stalls.runningTime()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inUse, s.inUseSince = at, now
	s.wake.send()
}

func (s *nodeSearch) onConnected() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silentAfter, s.inUseSince, s.hasWinner = 0, never, false
	clear(s.inquiries)
}

func (s *nodeSearch) run(ctx context.Context) {
	for ctx.Err() == nil {
		sleep(ctx, s.step(), s.wake)
	}
}

// step begins the requests that are due, and returns the time until the next one is.
func (s *nodeSearch) step() time.Duration {
	w, rt := s.watcher, s.watcher.runtime
	s.mu.Lock()
	inUse, since, silentAfter := s.inUse, s.inUseSince, s.silentAfter
	s.mu.Unlock()
	if since == never || w.connected() {
		return forever
	}
	gates, nodes := w.watched(), rt.nodes.roundAfter(inUse)
	isNeeded := silentAfter != 0 && slices.ContainsFunc(gates, (*gate).lacksView)
	switch untilOffline, lacksQuorum := w.untilOffline(), rt.LacksQuorum(clock()); {
	case lacksQuorum && (isNeeded || untilOffline <= 0):
		return s.askAll(nodes, gates)
	case lacksQuorum:
		return untilOffline // An election must not make a whole fleet ask all nodes.
	case isNeeded:
		return s.askOneByOne(slices.DeleteFunc(nodes, func(at node) bool { return at == inUse }), gates, since, silentAfter)
	}
	return forever
}

// askOneByOne asks each node once, as soon as the one before it is silent or has failed.
func (s *nodeSearch) askOneByOne(nodes []node, gates []*gate, since instant, silentAfter time.Duration) time.Duration {
	now := s.watcher.runtime.stalls.runningTime()
	for _, at := range nodes {
		if wait := since.add(silentAfter).since(now); wait > 0 {
			return wait
		}
		if last, _ := s.askIfDue(at, gates, forever); last.hasQuorum {
			break
		} else if last.running {
			since = last.began
		}
	}
	return forever
}

// askAll keeps asking all nodes. A gate obeys their mode when none of them has a quorum.
func (s *nodeSearch) askAll(nodes []node, gates []*gate) time.Duration {
	next, answered := forever, len(gates)
	for _, at := range nodes {
		last, wait := s.askIfDue(at, gates, searchInterval+s.watcher.runtime.CrowdDelay())
		if next, answered = min(next, wait), min(answered, last.gates); last.running || last.hasQuorum {
			answered = 0
		}
	}
	for _, g := range gates[:answered] {
		g.onNoQuorum()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.inquiries, func(at node, last inquiry) bool { return !last.running && !slices.Contains(nodes, at) })
	return next
}

// askIfDue returns the last request to the node, and the time until the next one.
func (s *nodeSearch) askIfDue(at node, gates []*gate, interval time.Duration) (inquiry, time.Duration) {
	rt := s.watcher.runtime
	now := rt.stalls.runningTime()
	s.mu.Lock()
	last := s.inquiries[at]
	if last.gates < len(gates) {
		interval = shortestSilence + time.Duration(last.gates)*searchGapPerCircuit
	}
	wait := last.began.add(interval).since(now)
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
		return last, forever
	}
	return last, wait
}

func (s *nodeSearch) ask(ctx context.Context, at node, gates []*gate, sent inquiry) {
	rt := s.watcher.runtime
	address := rt.nodes.confirm(ctx, at)
	hasQuorum, wins := s.watcher.readViews(ctx, address, gates, false) == nil, false
	s.mu.Lock()
	if s.inquiries[at] == sent {
		s.inquiries[at] = inquiry{began: sent.began, gates: sent.gates, hasQuorum: hasQuorum}
		wins, s.hasWinner = hasQuorum && !s.hasWinner, hasQuorum || s.hasWinner
	}
	s.mu.Unlock()
	if wins {
		rt.router.moveTo(address)
	}
	s.wake.send()
}
