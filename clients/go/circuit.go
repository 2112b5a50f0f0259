package brama

import (
	"cmp"
	"context"
	"strings"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// State is the state of a circuit, as the cluster spells it.
type State string

// The states of a circuit.
const (
	StateClosed   State = "closed"    // All calls pass.
	StateHalfOpen State = "half_open" // Only probes pass.
	StateOpen     State = "open"      // No call passes.
)

func (s State) String() string { return string(s) }

// Settings declare a circuit. Only Name is required.
type Settings struct {
	// Name and Scope identify the circuit in the whole fleet. Each has at most 255 bytes, and no
	// control characters.
	Name, Scope string
	// Policy and Metadata register the circuit. If the program states [Config.Service], its newest
	// process also sets the Policy of a circuit that the cluster has. The log says if it does not.
	Policy   Policy
	Metadata map[string]string
	// KeepPolicy leaves the policy of such a circuit as it is. FollowDeployment sets it even if it
	// is empty, if the service is not stated, or if other services call the circuit too.
	KeepPolicy, FollowDeployment bool

	// IsSuccessful reports whether a call with this error, which can be nil, is a success. Without
	// it, only nil is.
	IsSuccessful func(err error) bool
	// IsExcluded reports whether a call is ignored. It is asked before IsSuccessful.
	IsExcluded func(err error) bool
	// Classify and Reason go before those of [Config].
	Classify, Reason func(err error) string

	// Timeout ends the context of each call, so long after its admission. The call is then a
	// failure of the class timeout, whatever it returns, unless it has had an item or has returned
	// a body: those count by how they end. [Stream] has its own rule. The default is no limit.
	Timeout time.Duration
	// StreamTimeout is the longest wait for the first or the next item of a [Stream] or a response's
	// body, and for the first item of [ExecuteStream]. The reader's own time does not count. The
	// stream then ends with [ErrStreamTimeout], as a failure of the class timeout. The default is
	// no limit.
	StreamTimeout time.Duration
	// DropLimit goes before that of [Config]. It can be Off.
	DropLimit time.Duration

	// OnStateChange follows each change of [Circuit.State], whichever process has caused it. These
	// calls run in the background, one at a time and in order. They may use the circuit.
	OnStateChange func(name string, from, to State)
}

// A Circuit guards the calls of one dependency.
type Circuit struct {
	client     *Client
	gate       *admission.Gate
	shared     *sharedCircuit
	limits     limits
	classifier outcome.Classifier
	// After the client has forgotten the name, a successor has its new gate. The handle of a
	// successor is the circuit that the program has.
	successor atomic.Pointer[Circuit]
	handle    *Circuit
}

// Circuit declares a circuit, and registers it in the background. Each error matches [ErrConfig].
//
// All declarations of a name share one state. A later Policy or Metadata replaces the earlier one
// in this process. Each OnStateChange is called, but of the closures of one function only the last.
// Above 10,000 names, the client forgets idle ones without OnStateChange. Their Circuits still work.
func (c *Client) Circuit(settings Settings) (*Circuit, error) {
	circuit := base.Name{Scope: settings.Scope, Identifier: settings.Name}
	if !isName(circuit.Identifier) || (circuit.Scope != "" && !isName(circuit.Scope)) {
		return nil, base.ConfigError("name and scope of %.300q need 1 to 255 bytes without control characters", circuit.Joined())
	}
	if !isLimit(settings.Timeout) || !isLimit(settings.StreamTimeout) || !isLimit(settings.DropLimit) {
		return nil, base.ConfigError("Timeout, StreamTimeout and DropLimit must be at least 1ms, not %v, %v and %v",
			settings.Timeout, settings.StreamTimeout, settings.DropLimit)
	}
	if settings.KeepPolicy && settings.FollowDeployment {
		return nil, base.ConfigError("set only one of KeepPolicy and FollowDeployment")
	}
	shared, clusterOnly, err := c.declare(circuit, &settings)
	if err != nil {
		return nil, err
	}
	if c.config.Standalone {
		c.warnOfIgnoredOptions(circuit, clusterOnly)
	}
	return &Circuit{
		client: c, gate: shared.gate, shared: shared, limits: limits{max(settings.Timeout, 0), max(settings.StreamTimeout, 0)},
		classifier: outcome.Classifier{
			Settings: c.settings, Log: c.log, Circuit: circuit,
			IsSuccessful: settings.IsSuccessful, IsExcluded: settings.IsExcluded,
			Class:     outcome.Choice{OfCircuit: settings.Classify, OfClient: c.config.Classify},
			Reason:    outcome.Choice{OfCircuit: settings.Reason, OfClient: c.config.Reason},
			DropLimit: cmp.Or(settings.DropLimit, c.config.DropLimit),
		},
	}, nil
}

// isLimit refuses a number without a unit, which is a few nanoseconds.
func isLimit(limit time.Duration) bool {
	return limit == 0 || limit == Off || limit >= time.Millisecond
}

// MustCircuit is like [Client.Circuit], but panics if the settings are invalid.
func (c *Client) MustCircuit(settings Settings) *Circuit {
	circuit, err := c.Circuit(settings)
	if err != nil {
		panic(err)
	}
	return circuit
}

// Name is the name of the circuit, without its scope.
func (c *Circuit) Name() string { return c.gate.Name().Identifier }

// Scope is the scope of the circuit, or "".
func (c *Circuit) Scope() string { return c.gate.Name().Scope }

// State is the state by which this process decides now. It needs no request. It is closed until
// the cluster has answered, and while an adaptive circuit has stopped its fleet. So a consumer
// of a queue pauses by [Circuit.WaitReady] instead.
func (c *Circuit) State() State { return State(c.current().gate.CurrentState()) }

// ReadyIn is the time until this process should try its next call, or 0 if it should do so now.
// It does not wait, makes no request, and counts as no call. The next call can still be rejected.
//
// It is positive while the circuit is open or forced open, or while this client is suspended. In a
// half-open circuit, and while an adaptive one has stopped its fleet, it is positive for 0.5 to 5 s
// after a rejection. A limit or a ramp leaves it at 0. It is 5 s if the pause has no known end.
func (c *Circuit) ReadyIn() time.Duration { return c.current().gate.ReadyIn() }

// WaitReady waits until [Circuit.ReadyIn] is 0, and then returns nil. That needs no call, so a
// consumer of a queue can wait here before each message, and its next call can be the probe.
//
// The error is that of ctx, also if ctx has ended before, or else [ErrClosed] if [Client.Close] has
// ended the wait. A closed client does not wait. [Config.Timeout] does not limit the wait.
func (c *Circuit) WaitReady(ctx context.Context) error {
	return c.current().gate.WaitReady(ctx, c.client.runtime.Life())
}

func isName(text string) bool {
	return text != "" && len(text) <= 255 && utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
}
