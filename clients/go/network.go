package brama

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"
)

const (
	maxResponse = 32 << 20
	idleLimit   = 30 * time.Second
	idlePerNode = maxRequests
)

// The network makes HTTP/1.1 requests, each in the goroutine of its caller. An http.Transport has
// goroutines for which Close could not wait, and does not tell whether a request was sent.
type network struct {
	client *Client

	mu sync.Mutex
	// It is nil after close.
	idle map[node][]*connection
	// These serve while a file is being replaced.
	lastToken string
	lastTLS   *tls.Config
}

type connection struct {
	net.Conn
	// Closing a TLS connection can wait for the peer. Closing the socket below it does not.
	socket net.Conn
	reader *bufio.Reader
	usedAt instant
}

// A request has no body if body is nil.
type request struct {
	method, path string
	body         []byte
	// A second copy of the request has no effect of its own.
	repeatable bool
}

// exchange makes one attempt, and decodes the response into answer.
func (n *network) exchange(ctx context.Context, node node, r request, answer any) (failed *ClusterError) {
	began := clock()
	defer func() { n.client.noteAttempt(ctx, node, began, failed) }()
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

func (n *network) exchangeAnew(ctx context.Context, node node, r request, answer any) *ClusterError {
	conn, err := n.dial(ctx, node)
	if err != nil {
		return err
	}
	return n.exchangeOn(ctx, conn, node, r, answer)
}

func (n *network) exchangeOn(ctx context.Context, conn *connection, node node, r request, answer any) *ClusterError {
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
		return refusal(node, response.StatusCode, body)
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
	message.Header.Set("User-Agent", "brama-go/"+Version)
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

func (n *network) dial(ctx context.Context, node node) (*connection, *ClusterError) {
	if node.socket == "" {
		return nil, &ClusterError{Node: node.address, Reason: reasonNotConnected, Err: n.client.nodes.lookupError(node)}
	}
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", node.socket)
	if err != nil {
		return nil, &ClusterError{Node: node.address, Reason: reasonNotConnected, Err: err}
	}
	conn := &connection{Conn: socket, socket: socket}
	if node.tls {
		if conn.Conn, err = n.handshake(ctx, socket, node); err != nil {
			conn.close()
			return nil, &ClusterError{Node: node.address, Reason: reasonNotConnected, Err: err}
		}
	}
	conn.reader = bufio.NewReader(conn.Conn)
	return conn, nil
}

func (n *network) handshake(ctx context.Context, socket net.Conn, node node) (net.Conn, error) {
	config, err := n.client.config.readTLS()
	n.mu.Lock()
	n.lastTLS = cmp.Or(config, n.lastTLS)
	config = n.lastTLS.Clone()
	n.mu.Unlock()
	if config == nil {
		return nil, err
	} else if err != nil {
		n.client.warn("using the previous certificates", "error", err)
	}
	config.ServerName = node.host
	secured := tls.Client(socket, config)
	return secured, secured.HandshakeContext(ctx)
}

func (n *network) token() string {
	token, err := n.client.config.readToken()
	if err != nil {
		n.client.warn("using the previous token", "error", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lastToken = cmp.Or(token, n.lastToken)
	return n.lastToken
}

func (n *network) takeIdle(node node, r request) *connection {
	n.mu.Lock()
	defer n.mu.Unlock()
	for r.repeatable && len(n.idle[node]) > 0 {
		last := len(n.idle[node]) - 1
		conn := n.idle[node][last]
		if n.idle[node] = n.idle[node][:last]; clock().since(conn.usedAt) < idleLimit {
			return conn
		}
		conn.close()
	}
	return nil
}

func (n *network) keepIdle(node node, conn *connection) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.idle == nil || len(n.idle[node]) >= idlePerNode {
		conn.close()
		return
	}
	conn.usedAt, n.idle[node] = clock(), append(n.idle[node], conn)
	// The addresses of a name change, and no request would come for the old ones.
	for other, idle := range n.idle {
		if len(idle) == 0 || conn.usedAt.since(idle[len(idle)-1].usedAt) >= idleLimit {
			for _, old := range idle {
				old.close()
			}
			delete(n.idle, other)
		}
	}
}

func (n *network) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, idle := range n.idle {
		for _, conn := range idle {
			conn.close()
		}
	}
	n.idle = nil
}

// close has no error: nothing that is written matters any more.
func (c *connection) close() { _ = c.socket.Close() }

// closeWith closes the connection when ctx ends. release ends that, and reports whether the
// connection is still open. It must be called once.
func (c *connection) closeWith(ctx context.Context) (release func() bool) {
	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		c.close()
		close(closed)
	})
	return func() bool {
		if stop() {
			return true
		}
		<-closed
		return false
	}
}

// broken is the error of a request that was perhaps sent, and has no valid answer.
func broken(node node, cause error) *ClusterError {
	if errors.Is(cause, os.ErrDeadlineExceeded) {
		cause = fmt.Errorf("the node is silent: %w", cause)
	}
	return &ClusterError{Node: node.address, Reason: reasonUnknown, Err: cause}
}

// refusal reads an error as in RFC 9457. The status of a stream's error is only in its body.
func refusal(node node, status int, body []byte) *ClusterError {
	var problem struct {
		Reason, Detail string
		Status         int
	}
	isJSON := json.Unmarshal(body, &problem) == nil
	status = cmp.Or(status, problem.Status, http.StatusServiceUnavailable)
	detail := cmp.Or(problem.Detail, fmt.Sprintf("%d %s", status, http.StatusText(status)))
	// A node with TLS refuses in plain text. The answer of a proxy can be anything.
	if text := bytes.TrimSpace(body); !isJSON && len(text) > 0 && text[0] != '<' {
		detail += ": " + cut(publicReason(string(text)), 300)
	}
	return &ClusterError{Node: node.address, Reason: problem.Reason, Status: status, Err: errors.New(detail)}
}
