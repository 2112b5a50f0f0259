package brama

import (
	"net/http"

	"brama.example/brama.git/clients/go/internal/base"
)

// Transport is an [http.RoundTripper] that guards each request. The caller gets each response,
// also one that counts as a failure.
//
// The body of a response is a stream: its first bytes are the dependency's answer, and the call
// ends when it ends, fails or is closed. A body that nobody reads within a second is a success. A
// failed response ends its call with the headers.
//
// A redirect and the request that follows it to the same circuit are one call. A rejection by
// `brama proxy` is ignored.
//
// Errors count as in [Call.Done]. A request is ignored if its own body fails. If its time ends in
// the queue of [http.Transport.MaxConnsPerHost], it is ignored only if a call of the circuit has
// succeeded in this process meanwhile. A failed response is a [*StatusError] for the circuit's
// functions. Its class is the status, and it has the time of Retry-After.
type Transport struct {
	// Circuit guards all requests.
	Circuit *Circuit
	// CircuitFor takes the place of Circuit, and chooses one for each request. A request for which
	// it returns nil is not guarded.
	CircuitFor func(*http.Request) (*Circuit, error)
	// Base makes the requests. The default is [http.DefaultTransport].
	Base http.RoundTripper
	// IsFailure chooses the failed responses. The default is 429 and all statuses from 500. For an
	// adaptive circuit, it is also a 403 with Retry-After. Another 4xx fails if the policy has a
	// number for its class. Otherwise it is a success whose status the cluster learns.
	IsFailure func(*http.Response) bool
}

// RoundTrip returns a [*RejectedError] if the circuit does not admit the request.
func (t *Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	call, err := t.allow(request)
	if err != nil {
		if request.Body != nil {
			_ = request.Body.Close() // A RoundTripper must, and the first error says more.
		}
		return nil, err
	}
	if call.circuit == nil {
		return t.base().RoundTrip(request)
	}
	defer call.failIfRunning()
	defer call.markGoroutine()()
	traced := traceRequest(call.ctx, request, t.base())
	sent := &traced.request
	response, err := t.base().RoundTrip(sent)
	if err != nil {
		if traced.isOwnFault(call.ctx, err, call.circuit.gate.SawSuccess(&call.ticket)) {
			call.Ignore()
		}
		err = call.limit.explain(err)
		call.Done(err)
		return response, err
	}
	if response.Request == sent {
		response.Request = request
	}
	t.follow(&call, request, response)
	return response, nil
}

// follow ends the call with the headers of the response, or leaves that to the body.
func (t *Transport) follow(call *Call, request *http.Request, response *http.Response) {
	hasBody := call.expectBody(response)
	if call.judge(response, t.IsFailure); call.circuit != nil {
		call.noteRedirect(request, response)
	}
	if hasBody {
		call.followBody(response)
	}
	call.Done(nil)
}

// CloseIdleConnections is that of Base, for [http.Client.CloseIdleConnections].
func (t *Transport) CloseIdleConnections() {
	if base, ok := t.base().(interface{ CloseIdleConnections() }); ok {
		base.CloseIdleConnections()
	}
}

func (t *Transport) allow(request *http.Request) (Call, error) {
	circuit := t.Circuit
	if t.CircuitFor != nil {
		var err error
		if circuit, err = t.CircuitFor(request); err != nil || circuit == nil {
			return Call{}, err
		}
	} else if circuit == nil {
		return Call{}, base.ConfigError("a Transport needs Circuit or CircuitFor")
	}
	return circuit.allowRequest(request)
}

func (t *Transport) base() http.RoundTripper {
	if t.Base == nil {
		return http.DefaultTransport
	}
	return t.Base
}
