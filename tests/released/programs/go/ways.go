package main

import (
	"context"
	"io"
	"net/http"
	"strings"

	brama "brama.example/brama.git/clients/go"
)

// A work returns its value as a reader, so that the value can also end later.
type work func(context.Context) (io.Reader, error)

// A guard is a circuit with one way to use it.
type guard struct {
	client      string
	circuit     *brama.Circuit
	way         way
	hasFallback bool
}

type way struct {
	run   func(*guard, context.Context, work) (io.Reader, error)
	lacks []string
	// The call lasts until its value has been read.
	guardsStream bool
}

var ways = map[string]way{
	"execute":   {(*guard).execute, []string{}, false},
	"do":        {(*guard).do, []string{"fallback", "later"}, false},
	"allow":     {(*guard).allow, []string{"fallback"}, true},
	"transport": {(*guard).transport, []string{"fallback"}, true},
}

func (g *guard) around(inner work) work {
	return func(ctx context.Context) (io.Reader, error) { return g.way.run(g, ctx, inner) }
}

func (g *guard) execute(ctx context.Context, w work) (io.Reader, error) {
	if !g.hasFallback {
		return brama.Execute(ctx, g.circuit, w)
	}
	return brama.ExecuteWithFallback(ctx, g.circuit, w, func(ctx context.Context, _ *brama.RejectedError) (io.Reader, error) {
		return strings.NewReader("fallback"), ctx.Err()
	})
}

func (g *guard) do(ctx context.Context, w work) (value io.Reader, err error) {
	err = g.circuit.Do(ctx, func(ctx context.Context) (err error) {
		value, err = w(ctx)
		return err
	})
	return value, err
}

// allow ends the call after its value, as the manual advises for a stream.
func (g *guard) allow(ctx context.Context, w work) (io.Reader, error) {
	call, err := g.circuit.Allow(ctx)
	if err != nil {
		return nil, err
	}
	defer call.Ignore()
	text, err := w.consume(call.Context())
	call.Done(err)
	return strings.NewReader(text), err
}

// transport opens no connection, because the work takes the place of the network.
func (g *guard) transport(ctx context.Context, w work) (io.Reader, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://127.0.0.1/", nil)
	if err != nil {
		return nil, err
	}
	response, err := (&http.Client{Transport: &brama.Transport{Circuit: g.circuit, Base: w}}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return strings.NewReader(string(text)), err
}

func (w work) RoundTrip(request *http.Request) (*http.Response, error) {
	value, err := w(request.Context())
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(value), Request: request}, nil
}

// consume does the work, and reads its whole value.
func (w work) consume(ctx context.Context) (string, error) {
	value, err := w(ctx)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(value)
	return strings.TrimLeft(string(text), message), err
}
