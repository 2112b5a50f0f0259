package brama

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"
)

// A Condition says how a circuit is doing, whatever its policy is.
type Condition string

// The conditions of a circuit.
const (
	ConditionHealthy Condition = "healthy"
	ConditionFailing Condition = "failing" // All calls pass, but some fail.
	ConditionLimited Condition = "limited" // Only a part of the calls passes.
	ConditionDown    Condition = "down"    // It is open or half-open, or has stopped its fleet.
	ConditionForced  Condition = "forced"  // An operator's mode decides.
)

// Status is a circuit as the cluster has it.
type Status struct {
	State State `json:"state"`
	// FailureCount is the number of consecutive failures.
	FailureCount uint32 `json:"failure_count"`
	Totals       Totals `json:"totals"`
	// Shedding is nil unless the circuit sheds load. See [Policy.Adaptive].
	Shedding *Shedding `json:"shedding"`
	// Data has all fields of the message Circuit in types.proto. It is nil without a cluster.
	Data json.RawMessage `json:"-"`
	// Condition is empty with nodes before 0.10.0.
	Condition Condition `json:"condition"`
	// ReplicatedCondition is the condition that events tell, so it is never ConditionFailing. It is
	// empty with nodes before 0.11.0.
	ReplicatedCondition Condition `json:"replicated_condition"`
}

// Shedding says that a closed circuit admits only a part of the calls.
type Shedding struct {
	// Share is the part that it admits, from 0 to 1.
	Share  float64   `json:"share"`
	Cause  string    `json:"cause"`
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
}

// Totals are the calls of the whole fleet since the circuit was registered.
type Totals struct {
	Successes uint64 `json:"successes"`
	Failures  uint64 `json:"failures"`
	Ignored   uint64 `json:"ignored"`
	Rejected  uint64 `json:"rejected"`
}

// Register waits until the cluster has the circuit and this process knows its state. It also brings
// back a circuit that somebody has unregistered. Guarded calls do not need it.
//
// The errors of Register, Status, Open and Reset are a [*ClusterError], or match [ErrClosed] or
// the error of ctx.
func (c *Circuit) Register(ctx context.Context) error {
	g, client := c.gate, c.gate.client
	if client.config.Standalone {
		return nil
	}
	ctx, cancel := client.limit(ctx)
	defer cancel()
	entry := wantedCircuit{Name: g.name}
	g.update(func(instant) { entry.Register = g.registerMessage() })
	return c.syncView(ctx, func() wantedCircuit { return entry })
}

// Status reads the circuit from the cluster. It includes all outcomes of this client so far.
func (c *Circuit) Status(ctx context.Context) (Status, error) {
	g, client := c.gate, c.gate.client
	if client.config.Standalone {
		return g.localStatus(), nil
	}
	ctx, cancel := client.limit(ctx)
	defer cancel()
	if err := c.prepare(ctx); err != nil {
		return Status{}, err
	}
	var answer struct{ Circuit json.RawMessage }
	if err := client.call(ctx, request{http.MethodGet, c.path(""), nil, true}, &answer); err != nil {
		return Status{}, err
	}
	status := Status{Data: answer.Circuit}
	return status, json.Unmarshal(answer.Circuit, &status)
}

// Open opens the circuit for all clients. expiry is how long, or [Never], or 0 for the expiry of
// the policy. It needs the role operate.
func (c *Circuit) Open(ctx context.Context, reason string, expiry time.Duration) error {
	policy := Policy{Expiry: expiry}
	body, err := policy.encode()
	if err != nil {
		return err
	}
	return c.command(ctx, "/open", reason, body, func(g *gate, now instant) {
		g.breaker.open(reason, now.add(policy.offlineRules(g.view.offline, true).open))
	})
}

// Reset closes the circuit for all clients, and clears its failures. It needs the role operate.
func (c *Circuit) Reset(ctx context.Context, reason string) error {
	return c.command(ctx, "/reset", reason, object{}, func(g *gate, now instant) {
		g.breaker.close()
		g.beginEpoch(now)
	})
}

func (c *Circuit) command(ctx context.Context, path, reason string, body object, local func(*gate, instant)) error {
	g, client := c.gate, c.gate.client
	if client.config.Standalone {
		g.update(func(now instant) {
			g.refresh(now)
			local(g, now)
		})
		return nil
	}
	ctx, cancel := client.limit(ctx)
	defer cancel()
	if err := c.prepare(ctx); err != nil {
		return err
	}
	if reason != "" {
		body["reason"] = reason
	}
	if err := client.call(ctx, request{http.MethodPost, c.path(path), encode(body), false}, &struct{}{}); err != nil {
		return err
	}
	// The next call must see the command. If this fails, the stream brings the view.
	_ = c.syncView(ctx, g.wanted)
	return nil
}

// prepare makes sure that the circuit is registered, and that the cluster has the outcomes so far.
func (c *Circuit) prepare(ctx context.Context) error {
	g := c.gate
	if entry := g.wanted(); entry.Tag == "" && entry.Register != nil {
		if err := c.syncView(ctx, g.wanted); err != nil {
			return err
		}
	}
	if err := g.client.reporter.flush(ctx); err != ErrDropped {
		return err
	}
	return nil
}

func (c *Circuit) syncView(ctx context.Context, entry func() wantedCircuit) error {
	client := c.gate.client
	var refused error
	err := client.retry(ctx, true, func(node node) *ClusterError {
		message := syncRequest{ClusterID: client.clusterID(), Circuits: []wantedCircuit{entry()}}
		response, err := client.sync(ctx, node, message)
		if err == nil && len(response.Views) == 1 && response.Views[0].Error != nil {
			refused = response.Views[0].Error.from(node)
		}
		return err
	})
	if err != nil {
		return err
	}
	return refused
}

func (c *Circuit) path(suffix string) string {
	path := "/v1/circuits/" + url.PathEscape(c.Name()) + suffix
	if c.Scope() != "" {
		path += "?scope=" + url.QueryEscape(c.Scope())
	}
	return path
}

func (g *gate) localStatus() (status Status) {
	g.update(func(now instant) {
		g.refresh(now)
		all := &g.outcomes.old.calls
		status = Status{State: g.state, Totals: Totals{all.Successes, all.Failures, all.Ignored, all.Rejected}}
		for _, r := range g.runs {
			status.FailureCount = max(status.FailureCount, uint32(r.failures))
		}
		if status.Condition = ConditionHealthy; status.State != StateClosed {
			status.Condition = ConditionDown
		}
		if status.ReplicatedCondition = status.Condition; status.State == StateClosed && status.FailureCount > 0 {
			status.Condition = ConditionFailing
		}
	})
	return status
}
