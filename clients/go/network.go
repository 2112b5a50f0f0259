package brama

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"sync"
)

const maxResponse = 32 << 20

// The network makes HTTP/1.1 requests, each in the goroutine of its caller. An http.Transport has
// goroutines for which Close could not wait, and does not tell whether a request was sent.
type network struct {
	networkOptions

	mu sync.Mutex
	// It is nil after close.
	idle map[node][]*connection
	// These serve while a file is being replaced.
	lastToken string
	lastTLS   *tls.Config
}

// networkOptions are what a network needs from its client. All fields are required.
type networkOptions struct {
	Nodes       *nodes
	Credentials credentials
	Log         *clientLog
	UserAgent   string
	// Redact removes the secrets from a text, such as the answer of a proxy.
	Redact func(string) string
	// OnAttempt follows each Exchange. err is nil after an answer.
	OnAttempt func(ctx context.Context, at node, began instant, err *nodeError)
}

// newNetwork connects to nothing before the first request.
func newNetwork(options networkOptions) *network {
	return &network{networkOptions: options, idle: map[node][]*connection{}}
}

// A request has no body if body is nil.
type request struct {
	method, path string
	body         []byte
	// A second copy of the request has no effect of its own.
	repeatable bool
}

// exchange makes one attempt, and decodes the response into answer.
func (n *network) exchange(ctx context.Context, node node, r request, answer any) (failed *nodeError) {
	began := clock()
	defer func() { n.OnAttempt(ctx, node, began, failed) }()
	// A node can have closed an idle connection, which only the next request shows.
	if conn := n.takeIdle(node, r); conn != nil {
		err := n.exchangeOn(ctx, conn, node, r, answer)
		if err == nil || err.Status != 0 || ctx.Err() != nil {
			return err
		}
		if second := n.exchangeAnew(ctx, node, r, answer); second == nil || second.MaybeApplied() {
			return second
		}
		return err
	}
	return n.exchangeAnew(ctx, node, r, answer)
}

func (n *network) exchangeAnew(ctx context.Context, node node, r request, answer any) *nodeError {
	conn, err := n.dial(ctx, node)
	if err != nil {
		return err
	}
	return n.exchangeOn(ctx, conn, node, r, answer)
}

func (n *network) exchangeOn(ctx context.Context, conn *connection, node node, r request, answer any) *nodeError {
	release := conn.closeWith(ctx)
	response, err := n.send(conn, node, r)
	var body []byte
	if err == nil {
		body, err = io.ReadAll(io.LimitReader(response.Body, maxResponse))
	}
	if release() && err == nil && !response.Close && len(body) < maxResponse {
		n.keepIdle(node, conn)
	} else {
		conn.close()
	}
	switch {
	case err != nil:
		return broken(node, cmp.Or(context.Cause(ctx), err))
	case response.StatusCode/100 != 2:
		return n.refusal(node, response.StatusCode, body)
	}
	if err := json.Unmarshal(body, answer); err != nil {
		return broken(node, err)
	}
	return nil
}

func (n *network) send(conn *connection, node node, r request) (*http.Response, error) {
	message, err := http.NewRequest(r.method, "http://"+node.address+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	message.Header.Set("User-Agent", n.UserAgent)
	if r.body != nil {
		message.Header.Set("Content-Type", "application/json")
	}
	if token := n.token(); token != "" && node.keepsSecrets() {
		message.Header.Set("Authorization", "Bearer "+token)
	}
	if err := message.Write(conn); err != nil {
		return nil, err
	}
	for {
		// A proxy can send answers such as 103 Early Hints first.
		response, err := http.ReadResponse(conn.reader, message)
		if err != nil || response.StatusCode/100 != 1 {
			return response, err
		}
	}
}
