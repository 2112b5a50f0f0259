package brama

import (
	"errors"
	"net/http"
	"strconv"
	"time"
)

// Transport is an [http.RoundTripper] that guards each request. A call ends with the head of the
// response. The caller gets each response unchanged, also one that counts as a failure.
//
// Errors count as in [Call.Done]. A failed response is a [*StatusError] for the circuit's
// IsSuccessful and IsExcluded. Its class is the status, and it has the time of Retry-After.
type Transport struct {
	// Circuit guards all requests.
	Circuit *Circuit
	// CircuitFor takes the place of Circuit, and chooses one for each request. A request for which
	// it returns nil is not guarded.
	CircuitFor func(*http.Request) (*Circuit, error)
	// Base makes the requests. The default is [http.DefaultTransport].
	Base http.RoundTripper
	// IsFailure chooses the failed responses. The default is 429 and all statuses from 500.
	IsFailure func(*http.Response) bool
}

// A StatusError stands for a response that a [Transport] counts as a failure.
type StatusError struct {
	Code int
}

func (e *StatusError) Error() string {
	return "HTTP " + strconv.Itoa(e.Code) + " " + http.StatusText(e.Code)
}

// StatusCode is Code. The class of each error with this method is its result.
func (e *StatusError) StatusCode() int { return e.Code }

// RoundTrip returns a [*RejectedError] if the circuit does not admit the request.
func (t *Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	call, err := t.allow(request)
	if err != nil {
		if request.Body != nil {
			_ = request.Body.Close() // A RoundTripper must, and the first error says more.
		}
		return nil, err
	}
	defer call.failIfRunning()
	response, err := t.base().RoundTrip(request)
	if err == nil && t.isFailure(response) {
		call.Done(&Failure{Err: &StatusError{response.StatusCode}, RetryAfter: retryAfter(response.Header)})
	} else {
		call.Done(err)
	}
	return response, err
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
		return Call{}, configError("a Transport needs Circuit or CircuitFor")
	}
	return circuit.Allow(request.Context())
}

func (t *Transport) base() http.RoundTripper {
	if t.Base == nil {
		return http.DefaultTransport
	}
	return t.Base
}

func (t *Transport) isFailure(response *http.Response) bool {
	if t.IsFailure != nil {
		return t.IsFailure(response)
	}
	return response.StatusCode == http.StatusTooManyRequests || response.StatusCode >= 500
}

// retryAfter reads seconds or a date. It is 0 without a valid header.
func retryAfter(header http.Header) time.Duration {
	text := header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return time.Duration(seconds) * time.Second
	}
	if date, err := http.ParseTime(text); err == nil {
		return time.Until(date)
	}
	return 0
}
