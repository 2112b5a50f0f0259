package transport

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

const (
	// A name is looked up again after a failed attempt, but not more often than this.
	lookupGap = 250 * time.Millisecond
	// The limits for a lookup without and with earlier addresses.
	firstLookup, laterLookup = 2 * time.Second, 500 * time.Millisecond
)

// A Node is one address of an endpoint.
type Node struct {
	Endpoint
	// socket is ip:port, or "" while the name has no address.
	socket string
}

// Nodes are the addresses of all endpoints, and what the latest attempts have shown about them:
// "Choose a node" in docs/internals/protocol.md.
type Nodes struct {
	unreachable atomic.Bool

	mu      sync.Mutex
	entries []*nodeEntry
	changes base.Broadcast
}

type nodeEntry struct {
	Endpoint
	// An entry has at least one socket, which can be "".
	sockets []string
	// When the latest attempt on a socket began, if it has not reached the node.
	downAt map[string]base.Instant

	isName, stale bool
	lookedUpAt    base.Instant
	lookupError   error
}

// NewNodes takes the endpoints in the order of a round.
func NewNodes(endpoints []Endpoint) *Nodes {
	n := &Nodes{}
	for _, e := range endpoints {
		entry := &nodeEntry{Endpoint: e, sockets: []string{e.Address}, downAt: map[string]base.Instant{}}
		if _, err := netip.ParseAddr(e.Host); err != nil {
			entry.sockets[0], entry.isName, entry.stale = "", true, true
		}
		n.entries = append(n.entries, entry)
	}
	return n
}

// AreUnreachable reports whether the latest attempt on each node was refused or reset, or has found
// no address.
func (n *Nodes) AreUnreachable() bool { return n.unreachable.Load() }

// indexOf needs no lock, because the list of entries does not change after the start.
func (n *Nodes) indexOf(at Node) int {
	return slices.IndexFunc(n.entries, func(entry *nodeEntry) bool { return entry.Endpoint == at.Endpoint })
}

// First is the node at which the client begins, and to which it returns.
func (n *Nodes) First() Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return Node{n.entries[0].Endpoint, n.entries[0].sockets[0]}
}

// after is the next node in a round. It also returns the number of nodes.
func (n *Nodes) after(at Node) (next Node, count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, entry := range n.entries {
		count += len(entry.sockets)
	}
	index := n.indexOf(at)
	entry := n.entries[index]
	entry.stale = entry.isName
	if position := slices.Index(entry.sockets, at.socket) + 1; position < len(entry.sockets) {
		return Node{entry.Endpoint, entry.sockets[position]}, count
	}
	entry = n.entries[(index+1)%len(n.entries)]
	return Node{entry.Endpoint, entry.sockets[0]}, count
}

// RoundAfter lists all nodes. It begins after at, and ends with it.
func (n *Nodes) RoundAfter(at Node) (all []Node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, entry := range n.entries {
		for _, socket := range entry.sockets {
			all = append(all, Node{entry.Endpoint, socket})
		}
	}
	next := slices.Index(all, at) + 1
	return slices.Concat(all[next:], all[:next])
}

// Confirm looks the name up if that is due. It returns at, or else a current address of the name.
func (n *Nodes) Confirm(ctx context.Context, at Node) Node {
	entry := n.entries[n.indexOf(at)]
	n.mu.Lock()
	defer n.mu.Unlock()
	if entry.stale && base.Now().Since(entry.lookedUpAt) >= lookupGap {
		limit := laterLookup
		if entry.sockets[0] == "" {
			limit = firstLookup
		}
		n.mu.Unlock()
		sockets, err := lookUp(ctx, entry.Endpoint, limit)
		n.mu.Lock()
		if ctx.Err() == nil {
			entry.lookedUpAt, entry.lookupError, entry.stale = base.Now(), err, err != nil && entry.sockets[0] == ""
		}
		if len(sockets) > 0 {
			entry.replace(sockets)
			n.unreachable.Store(n.allDownSince(1))
		}
	}
	if !slices.Contains(entry.sockets, at.socket) {
		at.socket = entry.sockets[0]
	}
	return at
}

// lookUp returns the addresses in a random order, so that clients spread over them. Those of IPv4
// go first, since a network without IPv6 can let each attempt time out.
func lookUp(ctx context.Context, e Endpoint, limit time.Duration) (sockets []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", e.Host)
	rand.Shuffle(len(found), func(i, j int) { found[i], found[j] = found[j], found[i] })
	slices.SortStableFunc(found, func(a, b netip.Addr) int { return a.Unmap().BitLen() - b.Unmap().BitLen() })
	_, port, _ := net.SplitHostPort(e.Address) // ParseEndpoint has joined them.
	for _, address := range found {
		if socket := net.JoinHostPort(address.Unmap().String(), port); !slices.Contains(sockets, socket) {
			sockets = append(sockets, socket)
		}
	}
	return sockets, err
}

// replace keeps the order of the addresses that stay, so that a round reaches each of them.
func (e *nodeEntry) replace(found []string) {
	e.sockets = slices.DeleteFunc(e.sockets, func(socket string) bool {
		gone := !slices.Contains(found, socket)
		if gone {
			delete(e.downAt, socket)
		}
		return gone
	})
	for _, socket := range found {
		if !slices.Contains(e.sockets, socket) {
			e.sockets = append(e.sockets, socket)
		}
	}
}

// lookupError says why a node has no socket.
func (n *Nodes) lookupError(at Node) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.entries[n.indexOf(at)].lookupError; err != nil {
		return err
	}
	return errors.New("the name has no address")
}

// Note takes the result of an attempt. It reports whether the cluster has become unreachable.
func (n *Nodes) Note(at Node, began base.Instant, down bool) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if entry := n.entries[n.indexOf(at)]; down && slices.Contains(entry.sockets, at.socket) {
		entry.downAt[at.socket] = max(entry.downAt[at.socket], began)
		n.changes.Send()
	} else {
		delete(entry.downAt, at.socket)
	}
	unreachable := n.allDownSince(1)
	return !n.unreachable.Swap(unreachable) && unreachable
}

// allDownSince needs the lock.
func (n *Nodes) allDownSince(since base.Instant) bool {
	for _, entry := range n.entries {
		for _, socket := range entry.sockets {
			if entry.downAt[socket] < since {
				return false
			}
		}
	}
	return true
}

// AwaitAllDown waits until no node was reached by an attempt from that time on, or until ctx ends.
func (n *Nodes) AwaitAllDown(ctx context.Context, since base.Instant) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for ctx.Err() == nil && !n.allDownSince(since) {
		n.changes.Wait(ctx, base.Forever, &n.mu)
	}
}
