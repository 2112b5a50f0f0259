package brama

import (
	"context"
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"sync"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/session"
)

// Nodes and proxies limit the length of a URL. The client itself applies a longer filter.
const maxFilterBytes = 4 << 10

// EventGap is the type of an [Event] that stands for lost ones: the cluster has removed them, or
// was replaced.
const EventGap = "gap"

// An Event is something that happened in the cluster.
type Event struct {
	// Type is such as "circuit_opened": see events.proto.
	Type                    string
	Circuit, Scope          string
	PreviousState, NewState State
	Reason                  string
	// Cursor is for [Filter.After].
	Cursor string
	// Data has all fields of the message Event in events.proto. It is nil without a cluster.
	Data json.RawMessage
	// Condition is that after an event which "condition_change" or "condition_updated" selects.
	// Most other events have none.
	Condition Condition
	// Subtype repeats a newer Type, such as "suspension_started", and is otherwise empty. A cluster
	// below feature level 15 gives these events the Type "configured".
	Subtype string
}

// A Filter chooses events. The zero value chooses the changes of state of all circuits from now on.
type Filter struct {
	// Circuits and Scopes limit the events if they are not empty. The scope "" has the circuits
	// without a scope.
	Circuits []*Circuit
	Scopes   []string
	// Types has types of events, or the group "state_change", which is the default. The
	// group "condition_change" has the events with which the fleet starts and stops rejecting calls,
	// with any policy.
	Types []string
	// AllTypes takes the place of Types.
	AllTypes bool
	// After is the cursor of an earlier event.
	After string
}

// A Subscription delivers events to a callback. See [Client.Subscribe].
type Subscription struct {
	client   *Client
	callback func(Event)
	// The filter. An empty set chooses all.
	names  map[base.Name]bool
	scopes map[string]bool
	query  url.Values
	// The events of a standalone client. run takes the place of the mailbox's goroutine.
	local  base.Mailbox
	drains chan func(context.Context)
	// The query chooses more circuits than the filter.
	filtersItself bool

	stop        context.CancelFunc
	started     chan struct{}
	markStarted func()
	done        chan struct{}
	err         error
}

// Subscribe calls callback in a goroutine of its own, for each event once and in order. It resumes
// on any node. A standalone client delivers the changes of its own circuits.
//
// ctx limits only the wait for the start. If no node answers in time, Subscribe returns all the
// same, and the events begin when one does. The error is a [*ClusterError] if the cluster refuses.
func (c *Client) Subscribe(ctx context.Context, filter Filter, callback func(Event)) (*Subscription, error) {
	if callback == nil {
		return nil, base.ConfigError("a subscription needs a callback")
	}
	s := newSubscription(c, filter, callback)
	life, stop := context.WithCancel(c.runtime.Life())
	s.stop = stop
	c.mu.Lock()
	c.subscriptions = append(slices.Clip(c.subscriptions), s)
	c.mu.Unlock()
	if !c.runtime.Spawn(func(context.Context) { s.run(life) }) {
		s.end()
		return nil, ErrClosed
	}

	wait, cancel := c.runtime.Limit(ctx)
	defer cancel()
	select {
	case <-s.started:
	case <-s.done:
		if s.err != nil {
			return nil, s.err
		}
	case <-wait.Done():
		if ctx.Err() == context.Canceled {
			s.Close()
			return nil, ctx.Err()
		}
		c.log.Warn("the subscription begins when the cluster answers")
	}
	return s, nil
}

// Close ends the subscription. It does not wait, so the callback can call it.
func (s *Subscription) Close() { s.stop() }

// Done is closed when the subscription has ended and the last callback has returned.
func (s *Subscription) Done() <-chan struct{} { return s.done }

// Err is a [*ClusterError] if the cluster has ended the subscription for good, and else nil.
func (s *Subscription) Err() error {
	select {
	case <-s.done:
		return s.err
	default:
		return nil
	}
}

func newSubscription(c *Client, filter Filter, callback func(Event)) *Subscription {
	s := &Subscription{
		client: c, callback: callback, query: url.Values{}, names: map[base.Name]bool{}, scopes: map[string]bool{},
		drains: make(chan func(context.Context), 1), started: make(chan struct{}), done: make(chan struct{}),
	}
	s.markStarted = sync.OnceFunc(func() { close(s.started) })
	s.local.OnLoss = func() { s.deliver(Event{Type: EventGap}) }
	s.local.Spawn = func(drain func(context.Context)) bool {
		s.drains <- drain // A mailbox asks again only after the last one has run.
		return true
	}
	ofNames := map[string]bool{}
	for _, circuit := range filter.Circuits {
		s.names[circuit.gate.Name()], ofNames[circuit.Scope()] = true, true
	}
	for _, scope := range filter.Scopes {
		s.scopes[scope] = true
	}
	if s.query["scopes"] = slices.Clone(filter.Scopes); len(s.names) > 0 {
		s.query.Set("names", string(base.Encode(slices.Collect(maps.Keys(s.names)))))
	}
	if s.filtersItself = len(s.query.Encode()) > maxFilterBytes; s.filtersItself {
		if s.query = (url.Values{"scopes": slices.Collect(maps.Keys(ofNames))}); len(s.query.Encode()) > maxFilterBytes {
			clear(s.query)
		}
	}
	if !filter.AllTypes {
		if s.query["events"] = slices.Clone(filter.Types); len(filter.Types) == 0 {
			s.query.Set("events", "state_change")
		}
	}
	if filter.After != "" {
		s.query.Set("from", "after:"+filter.After)
	}
	return s
}

func (s *Subscription) run(ctx context.Context) {
	defer s.end()
	c := s.client
	if c.config.Standalone {
		for s.markStarted(); ctx.Err() == nil || len(s.drains) > 0; {
			select {
			case drain := <-s.drains:
				drain(ctx)
			case <-ctx.Done():
			}
		}
		return
	}
	refused := c.runtime.ReadEvents(ctx, &session.EventReader{
		Query: s.query, OnStarted: s.markStarted, OnEvent: s.onEvent,
		OnGap: func(reason string) { s.deliver(Event{Type: EventGap, Reason: reason}) },
	})
	if refused != nil {
		s.err = publicError(refused)
		c.log.Logger().Error("brama: the subscription has ended", "error", s.err)
	}
}

func (s *Subscription) onEvent(event base.EventFields, cursor string, data json.RawMessage) {
	if !s.filtersItself || s.chooses(event.Name) {
		s.deliver(Event{
			event.Type, event.Name.Identifier, event.Name.Scope, State(event.PreviousState), State(event.NewState),
			event.Reason, cursor, data, Condition(event.Condition), event.Subtype,
		})
	}
}

func (s *Subscription) end() {
	c := s.client
	s.stop()
	c.mu.Lock()
	c.subscriptions = slices.DeleteFunc(slices.Clone(c.subscriptions), func(other *Subscription) bool { return other == s })
	c.mu.Unlock()
	close(s.done)
}

func (s *Subscription) chooses(circuit base.Name) bool {
	return (len(s.names) == 0 || s.names[circuit]) && (len(s.scopes) == 0 || s.scopes[circuit.Scope])
}

var transitions = map[State]string{
	StateOpen: "circuit_opened", StateHalfOpen: "circuit_half_opened", StateClosed: "circuit_closed",
}

// offer takes a change of a standalone client's circuit.
func (s *Subscription) offer(circuit base.Name, from, to State, reason string) {
	var condition Condition
	if to == StateClosed {
		condition = ConditionHealthy
	} else if from == StateClosed {
		condition = ConditionDown
	}
	selects := func(wanted string) bool {
		return wanted == "state_change" || wanted == transitions[to] || (wanted == "condition_change" && condition != "")
	}
	if types := s.query["events"]; s.chooses(circuit) && (len(types) == 0 || slices.ContainsFunc(types, selects)) {
		event := Event{
			Type: transitions[to], Circuit: circuit.Identifier, Scope: circuit.Scope,
			PreviousState: from, NewState: to, Reason: reason, Condition: condition,
		}
		s.local.Put(func() { s.deliver(event) })
	}
}

func (s *Subscription) deliver(event Event) { s.client.log.Protect(func() { s.callback(event) }) }
