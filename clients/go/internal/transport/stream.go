package transport

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// A Stream reads server-sent events from a connection of its own.
type Stream struct {
	network  *HTTP
	Node     Node
	conn     *connection
	release  func() bool
	lines    *bufio.Scanner
	hasEnded atomic.Bool
}

// OpenStream waits for the head of the response for at most timeout. The stream ends with ctx.
func (n *HTTP) OpenStream(
	ctx context.Context, node Node, method, path string, body []byte, timeout time.Duration,
) (*Stream, *Error) {
	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, refused := n.dial(dialing, node)
	if refused != nil {
		return nil, refused
	}
	s := &Stream{network: n, Node: node, conn: conn, release: context.AfterFunc(ctx, conn.close)}
	s.setTimeout(timeout)
	response, err := n.send(conn, node, Request{Method: method, Path: path, Body: body})
	if err != nil {
		s.Close()
		return nil, Broken(node, err)
	}
	if response.StatusCode != http.StatusOK {
		defer s.Close()
		problem, _ := io.ReadAll(io.LimitReader(response.Body, 1<<16)) // The status is enough.
		return nil, n.refusal(node, response.StatusCode, problem)
	}
	s.lines = bufio.NewScanner(response.Body)
	s.lines.Buffer(nil, maxResponse)
	return s, nil
}

// Next is the data of the next event. It fails if none has come at silentAt.
func (s *Stream) Next(silentAt base.Instant) ([]byte, *Error) {
	s.setTimeout(silentAt.Since(base.Now()))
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
			return nil, s.network.refusal(s.Node, 0, data)
		case len(line) == 0 && data != nil:
			return data, nil
		}
	}
	return nil, Broken(s.Node, cmp.Or(s.lines.Err(), io.EOF))
}

// End makes Next fail. Any goroutine can call it.
func (s *Stream) End() {
	s.hasEnded.Store(true)
	s.conn.close()
}

// HasEnded reports whether End was called.
func (s *Stream) HasEnded() bool { return s.hasEnded.Load() }

// setTimeout can fail only for a closed connection, and then so does the next read.
func (s *Stream) setTimeout(d time.Duration) { _ = s.conn.SetDeadline(time.Now().Add(d)) }

// Close closes the connection. It must be called once.
func (s *Stream) Close() {
	s.release()
	s.conn.close()
}
