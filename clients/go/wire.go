package brama

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"time"
)

// The messages of fleet.proto and events.proto, as far as the client needs them.

type object = map[string]any

type name struct {
	Scope      string `json:"scope,omitempty"`
	Identifier string `json:"identifier"`
}

// String is for logs and the texts of errors.
func (n name) String() string { return escaped(n.joined()) }

func (n name) joined() string {
	if n.Scope == "" {
		return n.Identifier
	}
	return n.Scope + " / " + n.Identifier
}

// A circuitState is the state of a circuit, as the cluster spells it.
type circuitState string

// The states of a circuit.
const (
	stateClosed   circuitState = "closed"
	stateHalfOpen circuitState = "half_open"
	stateOpen     circuitState = "open"
)

type millis uint64

func (m millis) duration() time.Duration {
	return time.Duration(min(m, millis(forever/time.Millisecond))) * time.Millisecond
}

// orForever is for optional fields whose absence means that there is no end.
func (m *millis) orForever() time.Duration {
	if m == nil {
		return forever
	}
	return m.duration()
}

type clientInfo struct {
	Instance string `json:"instance"`
	Service  string `json:"service"`
	Host     string `json:"host"`
	Version  string `json:"version"`
	PID      int    `json:"pid"`
	Dropped  uint64 `json:"dropped_outcomes,omitempty"`
}

type syncRequest struct {
	Client    clientInfo       `json:"client"`
	ClusterID string           `json:"cluster_id,omitempty"`
	TimeoutMs int64            `json:"timeout_ms"`
	Circuits  []wantedCircuit  `json:"circuits,omitempty"`
	Session   *sessionStamp    `json:"session,omitempty"`
	Items     []*reportItem    `json:"items,omitempty"`
	CanWait   bool             `json:"can_wait,omitempty"`
	Acquire   []acquireRequest `json:"acquire,omitempty"`
}

type wantedCircuit struct {
	Name     name                 `json:"name"`
	Tag      string               `json:"tag,omitempty"`
	Seen     uint64               `json:"seen,omitempty"`
	Register *circuitRegistration `json:"register,omitempty"`
}

type circuitRegistration struct {
	Policy     json.RawMessage   `json:"policy,omitempty"`
	Metadata   map[string]string `json:"metadata,omitempty"`
	Follow     bool              `json:"follow,omitempty"`
	ProcessAge millis            `json:"process_age_ms,omitempty"`
	// Whether Policy has this option, which needs feature level 8.
	Adaptive bool `json:"-"`
}

type policyNote struct {
	Name name   `json:"name"`
	Kind string `json:"kind"`
	Text string `json:"text"`
}

type sessionStamp struct {
	ID       string `json:"id"`
	Sequence uint64 `json:"sequence"`
}

type acquireRequest struct {
	Name     name   `json:"name"`
	PermitID string `json:"permit_id"`
}

type reportItem struct {
	Name       name   `json:"name"`
	Generation *int64 `json:"generation,omitempty"`
	callResults
	PermitID     string         `json:"permit_id,omitempty"`
	Reason       string         `json:"reason,omitempty"`
	RetryAfterMs int64          `json:"retry_after_ms,omitempty"`
	Results      *callResults   `json:"results,omitempty"`
	Consecutive  *callSummary   `json:"consecutive,omitempty"`
	Load         *statedLoad    `json:"load,omitempty"`
	Facts        []failureFacts `json:"facts,omitempty"`
	Offline      *offlineAges   `json:"offline,omitempty"`
}

type offlineAges struct {
	ProbeAgeMs   *int64 `json:"probe_age_ms,omitempty"`
	FailureAgeMs *int64 `json:"failure_age_ms,omitempty"`
	Successes    int32  `json:"successes,omitempty"`
}

type failureFacts struct {
	Class    string `json:"class,omitempty"`
	Failures uint64 `json:"failures"`
	errorFacts
	DurationMs uint32 `json:"duration_ms,omitempty"`
}

type errorFacts struct {
	Status       int          `json:"status,omitempty"`
	Codes        []string     `json:"codes,omitempty"`
	SQLState     string       `json:"sqlstate,omitempty"`
	Types        []string     `json:"types,omitempty"`
	Number       int          `json:"number,omitempty"`
	Timeout      bool         `json:"timeout,omitempty"`
	Network      bool         `json:"network,omitempty"`
	RetryAfterMs *int64       `json:"retry_after_ms,omitempty"`
	Members      []errorFacts `json:"members,omitempty"`
}

type statedLoad struct {
	Running   int64   `json:"running"`
	SuccessUs int64   `json:"success_us"`
	TimeoutMs int64   `json:"timeout_ms"`
	Share     float64 `json:"share"`
}

type callResults struct {
	Summary callSummary       `json:"summary"`
	Classes map[string]uint64 `json:"classes,omitempty"`
	Sample  *sample           `json:"sample,omitempty"`
	Order   []uint32          `json:"order,omitempty"`
}

type callSummary struct {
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

// calls are those that count for rates.
func (s *callSummary) calls() uint64 { return s.Successes + s.Failures + s.Slow }

func (s *callSummary) total() uint64 { return s.calls() + s.Ignored + s.Rejected }

type sample struct {
	Calls    uint64 `json:"calls,omitempty"`
	Failures uint64 `json:"failures,omitempty"`
	Slow     uint64 `json:"slow,omitempty"`
}

type syncResponse struct {
	Header struct {
		ClusterID string `json:"cluster_id"`
	} `json:"header"`
	HasQuorum bool          `json:"has_quorum"`
	Pace      pace          `json:"pace"`
	Views     []circuitView `json:"views"`
	More      bool          `json:"more"`
	Results   []struct {
		Error *entryError `json:"error"`
	} `json:"results"`
	Permits     []permitResult `json:"permits"`
	Warning     string         `json:"warning"`
	PolicyNotes []policyNote   `json:"policy_notes"`
}

type pace struct {
	Report    millis  `json:"report_ms"`
	MaxShare  float64 `json:"max_share"`
	Heartbeat millis  `json:"heartbeat_ms"`
	Spread    millis  `json:"spread_ms"`
	Keep      millis  `json:"keep_ms"`
}

type permitResult struct {
	Answer *struct {
		Admitted   bool   `json:"admitted"`
		Generation int64  `json:"generation"`
		PermitID   string `json:"permit_id"`
	} `json:"answer"`
	Pause millis      `json:"pause_ms"`
	Error *entryError `json:"error"`
}

type entryError struct {
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

// The values of CircuitView.Admit.
const (
	admitAll     = "all"
	admitNone    = "none"
	admitAsk     = "ask"
	admitMissing = "missing"
)

type circuitView struct {
	Name       name         `json:"name"`
	Tag        string       `json:"tag"`
	Revision   uint64       `json:"revision"`
	Admit      string       `json:"admit"`
	State      circuitState `json:"state"`
	Generation int64        `json:"generation"`
	Reason     string       `json:"reason"`
	RetryAfter *millis      `json:"retry_after_ms"`
	Mode       *struct {
		Remaining *millis `json:"remaining_ms"`
	} `json:"mode"`
	Ramp struct {
		Elapsed millis  `json:"elapsed_ms"`
		Total   millis  `json:"total_ms"`
		Min     float64 `json:"min"`
	} `json:"ramp"`
	Shedding   *shedding            `json:"shedding"`
	Rejection  viewRejection        `json:"rejection"`
	Limit      *viewLimit           `json:"limit"`
	Suspension *suspension          `json:"suspension"`
	HoldAfter  uint32               `json:"hold_after"`
	Slow       millis               `json:"slow_ms"`
	Classes    map[string]classRule `json:"classes"`
	Report     *reporting           `json:"report"`
	Offline    *struct {
		Failures uint32  `json:"failures"`
		Rate     float64 `json:"rate"`
		MinCalls uint32  `json:"min_calls"`
		Window   millis  `json:"window_ms"`
		Open     *millis `json:"open_ms"`
	} `json:"offline"`
	Unregistered bool        `json:"unregistered"`
	Error        *entryError `json:"error"`
}

type shedding struct {
	Share  float64 `json:"share"`
	Reason string  `json:"reason"`
}

type viewRejection struct {
	Down       bool   `json:"down"`
	Spacing    millis `json:"spacing_ms"`
	MaxBacklog millis `json:"max_backlog_ms"`
	RetryAfter millis `json:"retry_after_ms"`
	Reason     string `json:"reason"`
}

type viewLimit struct {
	Running, Rate, Share float64
	MaxCall              millis `json:"max_call_ms"`
}

type suspension struct {
	Revision  uint64   `json:"revision"`
	Sessions  []string `json:"sessions"`
	Remaining *millis  `json:"remaining_ms"`
	Reason    string   `json:"reason"`
}

type classRule struct {
	Ignored   bool   `json:"ignored"`
	HoldAfter uint32 `json:"hold_after"`
}

type reporting struct {
	Failures      bool     `json:"failures"`
	NextSuccess   bool     `json:"next_success"`
	SlowCalls     bool     `json:"slow_calls"`
	RetryAfter    bool     `json:"retry_after"`
	Share         *float64 `json:"share"`
	FailureFactor float64  `json:"failure_factor"`
	Burst         millis   `json:"burst_ms"`
	Every         millis   `json:"every_ms"`
	EveryCalls    uint64   `json:"every_calls"`
	Rates         bool     `json:"rates"`
	Order         bool     `json:"order"`
	Load          bool     `json:"load"`
}

// limit is the interval of regular reports if the client wants this one.
func (r *reporting) limit(interval time.Duration) time.Duration {
	if r.Every == 0 {
		return interval
	}
	return min(interval, r.Every.duration())
}

// eventFields are the fields of the message Event that the client reads.
type eventFields struct {
	Type, Subtype, Reason, Condition string
	Name                             name
	PreviousState                    circuitState `json:"previous_state"`
	NewState                         circuitState `json:"new_state"`
}

// encode takes only values that JSON can express: Policy.encode lets no NaN pass.
func encode(message any) []byte {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(message); err != nil {
		panic(err)
	}
	return bytes.TrimSpace(text.Bytes())
}

func randomID() string {
	var id [16]byte
	if _, err := rand.Read(id[:]); err != nil {
		panic(err) // As rand.Read itself does from Go 1.24 on.
	}
	return hex.EncodeToString(id[:])
}
