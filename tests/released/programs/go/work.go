package main

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
)

// A message of work that makes progress. The value comes after all of them.
const message = "."

func (c *caller) work(ctx context.Context) (io.Reader, error) {
	emit(event{"event": "began", "call": c.name})
	value := strings.NewReader("value")
	switch c.command.Work {
	case "fails":
		return nil, c.await(ctx, WorkError{})
	case "getters":
		return nil, c.await(ctx, &GetterError{c})
	case "later":
		return stream(func([]byte) (int, error) { return 0, c.await(ctx, WorkError{}) }), nil
	case "progress":
		messages := stream(func(buffer []byte) (int, error) { return c.receive(ctx, buffer) })
		if c.guard.way.guardsStream {
			return io.MultiReader(messages, value), nil
		}
		_, err := io.ReadAll(messages)
		return value, err
	case "raises":
		if c.command.Error == returnedResponse {
			return &GetterResponse{value, c}, c.await(ctx, nil)
		}
		err := shapes[c.command.Error]()
		c.raised.Store(&err)
		return nil, c.await(ctx, err)
	case "cleanup":
		defer func() { <-c.gate }()
		return value, nil
	}
	return value, c.await(ctx, nil)
}

// await returns the result when the gate opens. The error of ctx wins, so that no chance decides.
func (c *caller) await(ctx context.Context, result error) error {
	select {
	case <-c.gate:
	case <-ctx.Done():
	}
	err := ctx.Err()
	if err != nil {
		c.effect("cancelled")
	}
	return cmp.Or(err, result)
}

// receive reads the next message. The last one has come when the gate opens.
func (c *caller) receive(ctx context.Context, buffer []byte) (int, error) {
	select {
	case <-c.messages:
		return copy(buffer, message), nil
	case <-c.gate:
	case <-ctx.Done():
	}
	return 0, c.await(ctx, io.EOF)
}

func (c *caller) effect(name string) { emit(event{"event": "effect", "call": c.name, "name": name}) }

// A stream is read by its function.
type stream func([]byte) (int, error)

func (s stream) Read(buffer []byte) (int, error) { return s(buffer) }

// A WorkError is the program's own failure.
type WorkError struct{}

func (WorkError) Error() string { return "the work has failed" }

// A GetterError reports each call of its getters.
type GetterError struct{ caller *caller }

func noted[T any](e *GetterError, name string, value T) T {
	e.caller.effect(name)
	return value
}

func (e *GetterError) Error() string        { return "the work has failed" }
func (e *GetterError) StatusCode() int      { return noted(e, "status", http.StatusServiceUnavailable) }
func (e *GetterError) Code() string         { return noted(e, "code", "busy") }
func (e *GetterError) Headers() http.Header { return noted(e, "headers", http.Header{}) }
func (e *GetterError) Details() string      { return noted(e, "details", "") }
func (e *GetterError) Reason() string       { return noted(e, "details", "") }
func (e *GetterError) Data() string         { return noted(e, "data", "") }
func (e *GetterError) Meta() string         { return noted(e, "data", "") }
func (e *GetterError) Body() string         { return noted(e, "body", "") }
func (e *GetterError) RawJSON() string      { return noted(e, "body", "") }
func (e *GetterError) Response() string     { return noted(e, "response", "") }
