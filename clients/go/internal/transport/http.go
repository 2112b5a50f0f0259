// Package transport has the connections to the nodes, with TLS and tokens, and chooses the node for
// each attempt.
//
// It knows no circuits, and imports only package base.
package transport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"sync"

	"brama.example/brama.git/clients/go/internal/base"
)

const maxResponse = 32 << 20

// HTTP makes HTTP/1.1 requests, each in the goroutine of its caller. An http.Transport has
// goroutines for which Close could not wait, and does not tell whether a request was sent.
type HTTP struct {
	HTTPOptions

	mu sync.Mutex
	// idle is nil after Close.
	idle map[Node][]*connection
	// The last valid token and certificates serve while their file is being replaced.
	lastToken string
	lastTLS   *tls.Config
}

// HTTPOptions are what HTTP needs from its client. All fields are required.
type HTTPOptions struct {
	Nodes       *Nodes
	Credentials Credentials
	Log         *base.Log
	UserAgent   string
	// Redact removes the secrets from a text, such as the answer of a proxy.
	Redact func(string) string
	// OnAttempt follows each Exchange. err is nil after an answer.
	OnAttempt func(ctx context.Context, at Node, began base.Instant, err *Error)
}

// NewHTTP connects to nothing before the first request.
func NewHTTP(options HTTPOptions) *HTTP {
	return &HTTP{HTTPOptions: options, idle: map[Node][]*connection{}}
}

// A Request has no body if Body is nil.
type Request struct {
	Method, Path string
	Body         []byte
	// A second copy of the request has no effect of its own.
	Repeatable bool
}

// Exchange makes one attempt, and decodes the response into answer.
func (n *HTTP) Exchange(ctx context.Context, node Node, r Request, answer any) (failed *Error) {
	began := base.Now()
	defer func() { n.OnAttempt(ctx, node, began, failed) }()
	// A node can have closed an idle connection, which only the next request shows.
	if conn := n.takeIdle(node, r); conn != nil {
		err := n.exchangeOn(ctx, conn, node, r, answer)
		if err == nil || err.Status != 0 || ctx.Err() != nil {
			return err
		}
		if second := n.exchangeOn(ctx, nil, node, r, answer); second == nil || second.MaybeApplied() {
			return second
		}
		return err
	}
	return n.exchangeOn(ctx, nil, node, r, answer)
}

// exchangeOn makes a new connection if conn is nil.
func (n *HTTP) exchangeOn(ctx context.Context, conn *connection, node Node, r Request, answer any) (failed *Error) {
	if conn == nil {
		if conn, failed = n.dial(ctx, node); failed != nil {
			return failed
		}
	}
	release := context.AfterFunc(ctx, conn.close)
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
		return Broken(node, cmp.Or(context.Cause(ctx), err))
	case response.StatusCode/100 != 2:
		return n.refusal(node, response.StatusCode, body)
	}
	if err := json.Unmarshal(body, answer); err != nil {
		return Broken(node, err)
	}
	return nil
}

func (n *HTTP) send(conn *connection, node Node, r Request) (*http.Response, error) {
	message, err := http.NewRequest(r.Method, "http://"+node.Address+r.Path, bytes.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	message.Header.Set("User-Agent", n.UserAgent)
	if r.Body != nil {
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
