package brama

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
)

// A nodeError says that a node has refused a request, or has not answered. brama.ClusterError has
// the same fields, and documents them.
type nodeError struct {
	Node, Reason string
	Status       int
	Err          error
}

const (
	reasonNotConnected = "NOT_CONNECTED"
	reasonNoLeader     = "NO_LEADER"
	reasonUnknown      = "OUTCOME_UNKNOWN"
)

func (e *nodeError) busy() bool {
	switch e.Reason {
	case reasonNotConnected, reasonNoLeader, "NO_ROOM", "OVERLOADED", "STOPPING", "TOO_MANY_SESSIONS":
		return true
	}
	return e.Status == http.StatusRequestTimeout || e.Status == http.StatusTooManyRequests
}

// temporary reports whether the same request can succeed later, or on another node.
func (e *nodeError) temporary() bool {
	return e.busy() || e.MaybeApplied() || e.Status == http.StatusUnauthorized
}

func (e *nodeError) Error() string { return fmt.Sprintf("brama: node %s: %v", e.Node, e.Err) }

func (e *nodeError) Unwrap() error { return e.Err }

// MaybeApplied reports whether the request can have had its effect.
func (e *nodeError) MaybeApplied() bool {
	return !e.busy() && (e.Reason == reasonUnknown || e.Status >= 500)
}

// isUnanswered reports whether no connection was made, or the connection has brought no answer.
func (e *nodeError) isUnanswered() bool {
	return e.Status == 0 && (e.Reason == reasonNotConnected || e.Reason == reasonUnknown)
}

// entryRefusal is the error of one entry of a response that has succeeded as a whole.
func entryRefusal(at node, refused *entryError) *nodeError {
	return &nodeError{Node: at.address, Reason: refused.Reason, Err: errors.New(refused.Message)}
}

func noQuorum(at node) *nodeError {
	return &nodeError{Node: at.address, Reason: reasonNoLeader, Err: errors.New("the node has no quorum")}
}

// broken is the error of a request that was perhaps sent, and has no valid answer.
func broken(node node, cause error) *nodeError {
	if errors.Is(cause, os.ErrDeadlineExceeded) {
		cause = fmt.Errorf("the node is silent: %w", cause)
	}
	return &nodeError{Node: node.address, Reason: reasonUnknown, Err: cause}
}

// refusal reads an error as in RFC 9457. The status of a stream's error is only in its body.
func (n *network) refusal(node node, status int, body []byte) *nodeError {
	var problem struct {
		Reason, Detail string
		Status         int
	}
	isJSON := json.Unmarshal(body, &problem) == nil
	status = cmp.Or(status, problem.Status, http.StatusServiceUnavailable)
	detail := cmp.Or(problem.Detail, fmt.Sprintf("%d %s", status, http.StatusText(status)))
	// A node with TLS refuses in plain text. The answer of a proxy can be anything.
	if text := bytes.TrimSpace(body); !isJSON && len(text) > 0 && text[0] != '<' {
		detail += ": " + cut(n.Redact(string(text)), 300)
	}
	return &nodeError{Node: node.address, Reason: problem.Reason, Status: status, Err: errors.New(detail)}
}
