package main

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
)

func (c *caller) work(ctx context.Context) (io.Reader, error) {
	emit(event{"event": "began", "call": c.name})
	value := strings.NewReader("value")
	switch c.command.Work {
	case "fails":
		return nil, c.await(ctx, WorkError{})
	case "getters":
		return nil, c.await(ctx, &GetterError{c})
	case "later":
		return stream(func() error { return c.await(ctx, WorkError{}) }), nil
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

func (c *caller) effect(name string) { emit(event{"event": "effect", "call": c.name, "name": name}) }

// A stream ends with the error of its function.
type stream func() error

func (s stream) Read([]byte) (int, error) { return 0, s() }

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
