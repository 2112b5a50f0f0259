package brama

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"sync"
	"time"
)

// A stream reads server-sent events from a connection of its own.
type stream struct {
	network *network
	node    node
	conn    *connection
	release func() bool
	lines   *bufio.Scanner

	mu               sync.Mutex
	silentAt, endsAt instant
}

// openStream waits for the head of the response for at most timeout. The stream ends with ctx.
func (n *network) openStream(
	ctx context.Context, node node, method, path string, body []byte, timeout time.Duration,
) (*stream, *nodeError) {
	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, refused := n.dial(dialing, node)
	if refused != nil {
		return nil, refused
	}
	s := &stream{network: n, node: node, conn: conn, release: conn.closeWith(ctx), endsAt: never}
	s.setDeadline(&s.silentAt, clock().add(timeout))
	response, err := n.send(conn, node, request{method: method, path: path, body: body})
	if err != nil {
		s.close()
		return nil, broken(node, err)
	}
	if response.StatusCode != http.StatusOK {
		defer s.close()
		problem, _ := io.ReadAll(io.LimitReader(response.Body, 1<<16)) // The status is enough.
		return nil, n.refusal(node, response.StatusCode, problem)
	}
	s.lines = bufio.NewScanner(response.Body)
	s.lines.Buffer(nil, maxResponse)
	return s, nil
}

// next is the data of the next event. It fails if none has come at silentAt.
func (s *stream) next(silentAt instant) ([]byte, *nodeError) {
	s.setDeadline(&s.silentAt, silentAt)
	var data []byte
	isProblem := false
	for s.lines.Scan() {
		line := s.lines.Bytes()
		switch field, value, _ := bytes.Cut(line, []byte(":")); {
		case string(field) == "event":
			isProblem = string(bytes.TrimSpace(value)) == "problem"
		case string(field) == "data":
			data = bytes.Clone(value)
		case len(line) == 0 && isProblem:
			return nil, s.network.refusal(s.node, 0, data)
		case len(line) == 0 && data != nil:
			return data, nil
		}
	}
	return nil, broken(s.node, cmp.Or(s.lines.Err(), io.EOF))
}

// endAt makes next fail from that time on. Any goroutine can call it.
func (s *stream) endAt(at instant) { s.setDeadline(&s.endsAt, at) }

func (s *stream) hasEnded(now instant) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return now >= s.endsAt
}

func (s *stream) setDeadline(field *instant, at instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*field = at
	// This fails only for a closed connection, and then so does the next read.
	_ = s.conn.SetDeadline(time.Now().Add(min(s.silentAt, s.endsAt).since(clock())))
}

func (s *stream) close() {
	s.release()
	s.conn.close()
}
