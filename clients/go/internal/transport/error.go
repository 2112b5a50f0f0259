package transport

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"

	"brama.example/brama.git/clients/go/internal/base"
)

// An Error says that a node has refused a request, or has not answered. brama.ClusterError has
// the same fields, and documents them.
type Error struct {
	Node, Reason string
	Status       int
	Err          error
}

const (
	reasonNotConnected = "NOT_CONNECTED"
	reasonNoLeader     = "NO_LEADER"
	ReasonUnknown      = "OUTCOME_UNKNOWN"
)

func (e *Error) busy() bool {
	switch e.Reason {
	case reasonNotConnected, reasonNoLeader, "NO_ROOM", "OVERLOADED", "STOPPING", "TOO_MANY_SESSIONS":
		return true
	}
	return e.Status == http.StatusRequestTimeout || e.Status == http.StatusTooManyRequests
}

// Temporary reports whether the same request can succeed later, or on another node.
func (e *Error) Temporary() bool {
	return e.busy() || e.MaybeApplied() || e.Status == http.StatusUnauthorized
}

func (e *Error) Error() string { return fmt.Sprintf("brama: node %s: %v", e.Node, e.Err) }

func (e *Error) Unwrap() error { return e.Err }

// MaybeApplied reports whether the request can have had its effect.
func (e *Error) MaybeApplied() bool {
	return !e.busy() && (e.Reason == ReasonUnknown || e.Status >= 500)
}

// IsUnanswered reports whether no connection was made, or the connection has brought no answer.
func (e *Error) IsUnanswered() bool {
	return e.Status == 0 && (e.Reason == reasonNotConnected || e.Reason == ReasonUnknown)
}

// EntryRefusal is the error of one entry of a response that has succeeded as a whole.
func EntryRefusal(at Node, refused *base.EntryError) *Error {
	return &Error{Node: at.Address, Reason: refused.Reason, Err: errors.New(refused.Message)}
}

// NoQuorum is the error of a node that has answered without a quorum.
func NoQuorum(at Node) *Error {
	return &Error{Node: at.Address, Reason: reasonNoLeader, Err: errors.New("the node has no quorum")}
}

// Broken is the error of a request that was perhaps sent, and has no valid answer.
func Broken(node Node, cause error) *Error {
	if errors.Is(cause, os.ErrDeadlineExceeded) {
		cause = fmt.Errorf("the node is silent: %w", cause)
	}
	return &Error{Node: node.Address, Reason: ReasonUnknown, Err: cause}
}

// refusal reads an error as in RFC 9457. The status of a stream's error is only in its body.
func (n *HTTP) refusal(node Node, status int, body []byte) *Error {
	var problem struct {
		Reason, Detail string
		Status         int
	}
	isJSON := json.Unmarshal(body, &problem) == nil
	status = cmp.Or(status, problem.Status, http.StatusServiceUnavailable)
	detail := cmp.Or(problem.Detail, fmt.Sprintf("%d %s", status, http.StatusText(status)))
	// A node with TLS refuses in plain text. The answer of a proxy can be anything.
	if text := bytes.TrimSpace(body); !isJSON && len(text) > 0 && text[0] != '<' {
		detail += ": " + base.Cut(n.Redact(string(text)), 300)
	}
	return &Error{Node: node.Address, Reason: problem.Reason, Status: status, Err: errors.New(detail)}
}
