package base

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"time"
)

// The messages of fleet.proto and events.proto, as far as the client needs them: "Encoding" in
// docs/internals/protocol.md. Those files document the fields.

// An Object is a JSON object.
type Object = map[string]any

// A Name identifies a circuit. Scope can be empty.
type Name struct {
	Scope      string `json:"scope,omitempty"`
	Identifier string `json:"identifier"`
}

// String is for logs and the texts of errors.
func (n Name) String() string { return Escaped(n.Joined()) }

// Joined is "scope / identifier", with all its characters as they are.
func (n Name) Joined() string {
	if n.Scope == "" {
		return n.Identifier
	}
	return n.Scope + " / " + n.Identifier
}

// A State is the state of a circuit, as the cluster spells it.
type State string

// The states of a circuit.
const (
	StateClosed   State = "closed"
	StateHalfOpen State = "half_open"
	StateOpen     State = "open"
)

// Millis is a duration in milliseconds.
type Millis uint64

// Duration saturates at the longest duration.
func (m Millis) Duration() time.Duration {
	return time.Duration(min(m, Millis(Forever/time.Millisecond))) * time.Millisecond
}

// OrForever is for optional fields whose absence means that there is no end.
func (m *Millis) OrForever() time.Duration {
	if m == nil {
		return Forever
	}
	return m.Duration()
}

type ClientInfo struct {
	Instance string `json:"instance"`
	Service  string `json:"service"`
	Host     string `json:"host"`
	Version  string `json:"version"`
	PID      int    `json:"pid"`
	Dropped  uint64 `json:"dropped_outcomes,omitempty"`
}

type SyncRequest struct {
	Client    ClientInfo       `json:"client"`
	ClusterID string           `json:"cluster_id,omitempty"`
	TimeoutMs int64            `json:"timeout_ms"`
	Circuits  []WantedCircuit  `json:"circuits,omitempty"`
	Session   *SessionStamp    `json:"session,omitempty"`
	Items     []*ReportItem    `json:"items,omitempty"`
	CanWait   bool             `json:"can_wait,omitempty"`
	Acquire   []AcquireRequest `json:"acquire,omitempty"`
}

type WantedCircuit struct {
	Name     Name                 `json:"name"`
	Tag      string               `json:"tag,omitempty"`
	Seen     uint64               `json:"seen,omitempty"`
	Register *CircuitRegistration `json:"register,omitempty"`
}

type CircuitRegistration struct {
	Policy          json.RawMessage   `json:"policy,omitempty"`
	Metadata        map[string]string `json:"metadata,omitempty"`
	Follow          bool              `json:"follow,omitempty"`
	FollowByDefault bool              `json:"follow_by_default,omitempty"`
	ProcessAge      Millis            `json:"process_age_ms,omitempty"`
}

// Follows reports whether the registration asks to follow the deployment. r can be nil.
func (r *CircuitRegistration) Follows() bool { return r != nil && (r.Follow || r.FollowByDefault) }

type PolicyNote struct {
	Name Name   `json:"name"`
	Kind string `json:"kind"`
	Text string `json:"text"`
}

type SessionStamp struct {
	ID       string `json:"id"`
	Sequence uint64 `json:"sequence"`
}

type AcquireRequest struct {
	Name     Name   `json:"name"`
	PermitID string `json:"permit_id"`
}

type ReportItem struct {
	Name       Name   `json:"name"`
	Generation *int64 `json:"generation,omitempty"`
	CallResults
	PermitID     string         `json:"permit_id,omitempty"`
	Reason       string         `json:"reason,omitempty"`
	RetryAfterMs int64          `json:"retry_after_ms,omitempty"`
	Results      *CallResults   `json:"results,omitempty"`
	Consecutive  *Summary       `json:"consecutive,omitempty"`
	Load         *StatedLoad    `json:"load,omitempty"`
	Facts        []FailureFacts `json:"facts,omitempty"`
	ClientErrors map[int]uint64 `json:"client_errors,omitempty"`
	Unanswered   *Unanswered    `json:"unanswered,omitempty"`
	Streams      Streams        `json:"streams,omitzero"`
}

type Streams struct {
	FirstItems uint64 `json:"first_items,omitempty"`
	Completed  uint64 `json:"completed,omitempty"`
	Broken     uint64 `json:"broken,omitempty"`
}

// Totals corrects a summary so that each stream counts once, at its end.
func (s Streams) Totals(calls Summary) *Summary {
	calls.Successes += s.Completed - s.FirstItems
	return &calls
}

type Unanswered struct {
	Running   uint64 `json:"running"`
	Cancelled uint64 `json:"cancelled"`
}

type FailureFacts struct {
	Class    string `json:"class,omitempty"`
	Failures uint64 `json:"failures"`
	ErrorFacts
	DurationMs uint32 `json:"duration_ms,omitempty"`
}

type ErrorFacts struct {
	Status       int          `json:"status,omitempty"`
	Codes        []string     `json:"codes,omitempty"`
	SQLState     string       `json:"sqlstate,omitempty"`
	Types        []string     `json:"types,omitempty"`
	Number       int          `json:"number,omitempty"`
	Fatal        bool         `json:"fatal,omitempty"`
	Timeout      bool         `json:"timeout,omitempty"`
	Network      bool         `json:"network,omitempty"`
	RetryAfterMs *int64       `json:"retry_after_ms,omitempty"`
	Members      []ErrorFacts `json:"members,omitempty"`
}

type StatedLoad struct {
	Running   int64   `json:"running"`
	SuccessUs int64   `json:"success_us"`
	TimeoutMs int64   `json:"timeout_ms"`
	Share     float64 `json:"share"`
}

type CallResults struct {
	Summary Summary           `json:"summary"`
	Classes map[string]uint64 `json:"classes,omitempty"`
	Sample  *Sample           `json:"sample,omitempty"`
	Order   []uint32          `json:"order,omitempty"`
}

type Summary struct {
	Successes        uint64 `json:"successes,omitempty"`
	Failures         uint64 `json:"failures,omitempty"`
	Slow             uint64 `json:"slow,omitempty"`
	Ignored          uint64 `json:"ignored,omitempty"`
	Rejected         uint64 `json:"rejected,omitempty"`
	LeadingSuccesses uint64 `json:"leading_successes,omitempty"`
	LeadingFailures  uint64 `json:"leading_failures,omitempty"`
	LongestFailures  uint64 `json:"longest_failures,omitempty"`
	TrailingFailures uint64 `json:"trailing_failures,omitempty"`
}

// Calls counts the calls that count for rates.
func (s *Summary) Calls() uint64 { return s.Successes + s.Failures + s.Slow }

// Total counts all calls, also the ignored and the rejected ones.
func (s *Summary) Total() uint64 { return s.Calls() + s.Ignored + s.Rejected }

type Sample struct {
	Calls    uint64 `json:"calls,omitempty"`
	Failures uint64 `json:"failures,omitempty"`
	Slow     uint64 `json:"slow,omitempty"`
}

type SyncResponse struct {
	Header struct {
		ClusterID string `json:"cluster_id"`
	} `json:"header"`
	HasQuorum bool          `json:"has_quorum"`
	Pace      Pace          `json:"pace"`
	Views     []CircuitView `json:"views"`
	More      bool          `json:"more"`
	Results   []struct {
		Error *EntryError `json:"error"`
	} `json:"results"`
	Permits     []PermitResult `json:"permits"`
	Warning     string         `json:"warning"`
	PolicyNotes []PolicyNote   `json:"policy_notes"`
}

type Pace struct {
	Report    Millis  `json:"report_ms"`
	MaxShare  float64 `json:"max_share"`
	Heartbeat Millis  `json:"heartbeat_ms"`
	Spread    Millis  `json:"spread_ms"`
	Keep      Millis  `json:"keep_ms"`
}

type PermitResult struct {
	Answer *struct {
		Admitted   bool   `json:"admitted"`
		Generation int64  `json:"generation"`
		PermitID   string `json:"permit_id"`
	} `json:"answer"`
	Pause Millis      `json:"pause_ms"`
	Error *EntryError `json:"error"`
}

type EntryError struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

// The values of CircuitView.Admit.
const (
	AdmitAll     = "all"
	AdmitNone    = "none"
	AdmitAsk     = "ask"
	AdmitMissing = "missing"
)

type CircuitView struct {
	Name       Name    `json:"name"`
	Tag        string  `json:"tag"`
	Revision   uint64  `json:"revision"`
	Admit      string  `json:"admit"`
	State      State   `json:"state"`
	Generation int64   `json:"generation"`
	Reason     string  `json:"reason"`
	RetryAfter *Millis `json:"retry_after_ms"`
	Mode       *struct {
		Remaining *Millis `json:"remaining_ms"`
	} `json:"mode"`
	Ramp struct {
		Elapsed Millis  `json:"elapsed_ms"`
		Total   Millis  `json:"total_ms"`
		Min     float64 `json:"min"`
	} `json:"ramp"`
	Shedding   *Shedding            `json:"shedding"`
	Rejection  ViewRejection        `json:"rejection"`
	Limit      *ViewLimit           `json:"limit"`
	Suspension *Suspension          `json:"suspension"`
	HoldAfter  uint32               `json:"hold_after"`
	Slow       Millis               `json:"slow_ms"`
	Classes    map[string]ClassRule `json:"classes"`
	Report     *Reporting           `json:"report"`
	Offline    *struct {
		Failures uint32  `json:"failures"`
		Rate     float64 `json:"rate"`
		MinCalls uint32  `json:"min_calls"`
		Window   Millis  `json:"window_ms"`
		Open     *Millis `json:"open_ms"`
	} `json:"offline"`
	Unregistered bool        `json:"unregistered"`
	Error        *EntryError `json:"error"`
}

type Shedding struct {
	Share  float64 `json:"share"`
	Reason string  `json:"reason"`
}

type ViewRejection struct {
	Down       bool   `json:"down"`
	Spacing    Millis `json:"spacing_ms"`
	MaxBacklog Millis `json:"max_backlog_ms"`
	RetryAfter Millis `json:"retry_after_ms"`
	Reason     string `json:"reason"`
	Cause      string `json:"cause"`
}

type ViewLimit struct {
	Running, Rate, Share float64
	MaxCall              Millis `json:"max_call_ms"`
}

type Suspension struct {
	Revision  uint64   `json:"revision"`
	Sessions  []string `json:"sessions"`
	Remaining *Millis  `json:"remaining_ms"`
	Reason    string   `json:"reason"`
	Message   string   `json:"message"`
}

type ClassRule struct {
	Ignored bool `json:"ignored"`
	// The node has added the rule, and no user.
	Implied   bool   `json:"implied"`
	HoldAfter uint32 `json:"hold_after"`
}

type Reporting struct {
	Failures      bool     `json:"failures"`
	NextSuccess   bool     `json:"next_success"`
	SlowCalls     bool     `json:"slow_calls"`
	RetryAfter    bool     `json:"retry_after"`
	Share         *float64 `json:"share"`
	FailureFactor float64  `json:"failure_factor"`
	Burst         Millis   `json:"burst_ms"`
	Every         Millis   `json:"every_ms"`
	EveryCalls    uint64   `json:"every_calls"`
	Rates         bool     `json:"rates"`
	Order         bool     `json:"order"`
	Load          bool     `json:"load"`
	FirstItems    bool     `json:"first_items"`
}

// Limit is the interval of regular reports if the client wants this one.
func (r *Reporting) Limit(interval time.Duration) time.Duration {
	if r.Every == 0 {
		return interval
	}
	return min(interval, r.Every.Duration())
}

// EventFields are the fields of the message Event that the client reads.
type EventFields struct {
	Type, Subtype, Reason, Condition string
	Name                             Name
	PreviousState                    State `json:"previous_state"`
	NewState                         State `json:"new_state"`
}

// Encode takes only values that JSON can express: package brama lets no NaN into a policy.
func Encode(message any) []byte {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(message); err != nil {
		panic(err)
	}
	return bytes.TrimSpace(text.Bytes())
}

// RandomID has 128 random bits, as 32 hexadecimal digits.
func RandomID() string {
	var id [16]byte
	rand.Read(id[:]) // It never fails.
	return hex.EncodeToString(id[:])
}
