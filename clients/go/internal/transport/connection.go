package transport

import (
	"bufio"
	"context"
	"net"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

const (
	idleLimit = 30 * time.Second
	// maxRequests limits the concurrent requests of the program, so that a client has few
	// connections.
	MaxRequests = 8
	idlePerNode = MaxRequests
)

type connection struct {
	net.Conn
	// Closing a TLS connection can wait for the peer. Closing the socket below it does not.
	socket net.Conn
	reader *bufio.Reader
	usedAt base.Instant
}

func (n *HTTP) dial(ctx context.Context, node Node) (*connection, *Error) {
	if node.socket == "" {
		return nil, &Error{Node: node.Address, Reason: reasonNotConnected, Err: n.Nodes.lookupError(node)}
	}
	socket, err := new(net.Dialer).DialContext(ctx, "tcp", node.socket)
	if err != nil {
		return nil, &Error{Node: node.Address, Reason: reasonNotConnected, Err: err}
	}
	conn := &connection{Conn: socket, socket: socket}
	if node.TLS {
		if conn.Conn, err = n.handshake(ctx, socket, node); err != nil {
			conn.close()
			return nil, &Error{Node: node.Address, Reason: reasonNotConnected, Err: err}
		}
	}
	conn.reader = bufio.NewReader(conn.Conn)
	return conn, nil
}

func (n *HTTP) takeIdle(node Node, r Request) *connection {
	n.mu.Lock()
	defer n.mu.Unlock()
	for r.Repeatable && len(n.idle[node]) > 0 {
		last := len(n.idle[node]) - 1
		conn := n.idle[node][last]
		if n.idle[node] = n.idle[node][:last]; base.Now().Since(conn.usedAt) < idleLimit {
			return conn
		}
		conn.close()
	}
	return nil
}

func (n *HTTP) keepIdle(node Node, conn *connection) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.idle == nil || len(n.idle[node]) >= idlePerNode {
		conn.close()
		return
	}
	conn.usedAt, n.idle[node] = base.Now(), append(n.idle[node], conn)
	// The addresses of a name change, and no request would come for the old ones.
	for other, idle := range n.idle {
		if len(idle) == 0 || conn.usedAt.Since(idle[len(idle)-1].usedAt) >= idleLimit {
			for _, old := range idle {
				old.close()
			}
			delete(n.idle, other)
		}
	}
}

// Close closes the idle connections. Later requests keep none open.
func (n *HTTP) Close() {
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
