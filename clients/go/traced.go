package brama

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"brama.example/brama.git/clients/go/internal/outcome"
)

// A tracedRequest is the copy of a request that a Transport sends, and what has happened to it.
// These parts share one allocation.
type tracedRequest struct {
	request                       http.Request
	trace                         httptrace.ClientTrace
	uploadFailed, invalid, queued atomic.Bool
}

func traceRequest(ctx context.Context, request *http.Request, base http.RoundTripper) *tracedRequest {
	r := new(tracedRequest)
	r.trace.WroteRequest = func(wrote httptrace.WroteRequestInfo) {
		r.invalid.Store(wrote.Err != nil && outcome.IsMistake(wrote.Err))
	}
	if base, ok := base.(*http.Transport); ok && base.MaxConnsPerHost > 0 {
		r.trace.GetConn = func(string) { r.queued.Store(true) }
		r.trace.DNSStart = func(httptrace.DNSStartInfo) { r.queued.Store(false) }
		r.trace.ConnectStart = func(string, string) { r.queued.Store(false) }
		r.trace.GotConn = func(httptrace.GotConnInfo) { r.queued.Store(false) }
	}
	r.request = *request.WithContext(httptrace.WithClientTrace(ctx, &r.trace))
	if canFail(&r.request) {
		watchUpload(&r.request, &r.uploadFailed)
	}
	return r
}

// isOwnFault reports whether the error of the request comes from this process.
func (r *tracedRequest) isOwnFault(ctx context.Context, err error, sawSuccess bool) bool {
	// net/http finds some mistakes while it writes, and closes the connection. It then returns
	// the error of its writer or that of its reader, whichever it sees first.
	hidesMistake := r.invalid.Load() && errors.Is(err, net.ErrClosed)
	hasEnded := ctx.Err() != nil || outcome.HasExpired(ctx)
	return r.uploadFailed.Load() || hidesMistake || (r.queued.Load() && hasEnded && sawSuccess)
}
