package brama

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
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
	// Condition says how the circuit is doing.
	Condition Condition `json:"condition"`
	// ReplicatedCondition is the condition that events tell, so it is never ConditionFailing.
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
	g, client := c.current().gate, c.client
	if client.config.Standalone {
		return nil
	}
	ctx, cancel := client.runtime.Limit(ctx)
	defer cancel()
	return publicError(client.runtime.SyncView(ctx, g.WantedWithRegistration))
}

// Status reads the circuit from the cluster. It includes all outcomes of this client so far.
func (c *Circuit) Status(ctx context.Context) (Status, error) {
	if c.client.config.Standalone {
		return c.localStatus(), nil
	}
	var answer struct{ Circuit json.RawMessage }
	get := transport.Request{Method: http.MethodGet, Path: c.path(""), Repeatable: true}
	if err := c.client.runtime.Call(ctx, c.current().gate, get, &answer); err != nil {
		return Status{}, publicError(err)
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
	if c.client.config.Standalone {
		// Without defaults, the period is 0 unless expiry sets it.
		c.current().gate.OpenAlone(reason, policy.offlineRules(admission.OfflineRules{}, true).Open)
		return nil
	}
	return c.command(ctx, "/open", reason, body)
}

// Reset closes the circuit for all clients, and clears its failures. It needs the role operate.
func (c *Circuit) Reset(ctx context.Context, reason string) error {
	if c.client.config.Standalone {
		c.current().gate.ResetAlone()
		return nil
	}
	return c.command(ctx, "/reset", reason, base.Object{})
}

func (c *Circuit) command(ctx context.Context, path, reason string, body base.Object) error {
	if reason != "" {
		body["reason"] = reason
	}
	post := transport.Request{Method: http.MethodPost, Path: c.path(path), Body: base.Encode(body)}
	return publicError(c.client.runtime.Call(ctx, c.current().gate, post, &struct{}{}))
}

func (c *Circuit) path(suffix string) string {
	path := "/v1/circuits/" + url.PathEscape(c.Name()) + suffix
	if c.Scope() != "" {
		path += "?scope=" + url.QueryEscape(c.Scope())
	}
	return path
}

// localStatus is the Status of a standalone client's circuit.
func (c *Circuit) localStatus() Status {
	state, all, failures := c.current().gate.StatusAlone()
	status := Status{
		State: State(state), FailureCount: uint32(failures), Totals: Totals{all.Successes, all.Failures, all.Ignored, all.Rejected},
	}
	if status.Condition = ConditionHealthy; status.State != StateClosed {
		status.Condition = ConditionDown
	}
	if status.ReplicatedCondition = status.Condition; status.State == StateClosed && status.FailureCount > 0 {
		status.Condition = ConditionFailing
	}
	return status
}
