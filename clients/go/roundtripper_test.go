package brama

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"
)

// dependency answers with the status in the path. With another path, it calls onHang and hangs.
func dependency(t *testing.T, onHang func()) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if code, err := strconv.Atoi(request.URL.Path[1:]); err == nil {
			w.Header().Set("Retry-After", request.URL.Query().Get("retry"))
			w.WriteHeader(code)
			return
		}
		onHang()
		<-request.Context().Done()
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func get(t *testing.T, transport *Transport, url string) int {
	t.Helper()
	response, err := (&http.Client{Transport: transport}).Get(url)
	must(t, err)
	must(t, response.Body.Close())
	return response.StatusCode
}

func TestTheTransportCountsResponsesAndCancellations(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	url, circuit := dependency(t, cancel), standalone(t, Settings{})
	transport := &Transport{Circuit: circuit}
	for _, code := range []int{200, 404, 429, 503} {
		equal(t, get(t, transport, url+"/"+strconv.Itoa(code)), code)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/hang", nil)
	must(t, err)
	_, err = transport.RoundTrip(request)
	matches(t, err, context.Canceled)
	equal(t, status(t, circuit).Totals, Totals{Successes: 2, Failures: 2, Ignored: 1})

	transport.IsFailure = func(response *http.Response) bool { return response.StatusCode == 404 }
	get(t, transport, url+"/404")
	equal(t, status(t, circuit).Totals.Failures, 3)
}

func TestTheTimeoutOfAnHTTPClientIsAFailure(t *testing.T) {
	url := dependency(t, func() {})
	circuit := standalone(t, Settings{Policy: Policy{MaxAttempts: Off, Classes: map[string]int{"timeout": 1}}})
	client := &http.Client{Transport: &Transport{Circuit: circuit}, Timeout: 20 * time.Millisecond}
	// The time can be over before the call begins, and the process can stall.
	eventually(t, "a call", func() bool {
		_, err := client.Get(url + "/hang")
		return err != nil && status(t, circuit).Totals.Failures > 0
	})
	equal(t, circuit.State(), StateOpen)
}

type closeRecorder struct {
	io.Reader
	closed bool
}

func (r *closeRecorder) Close() error {
	r.closed = true
	return nil
}

func TestRetryAfterOpensTheCircuitOfAHost(t *testing.T) {
	url, circuit := dependency(t, nil), connected(t, Settings{Policy: Policy{HonorRetryAfter: On}})
	transport := &Transport{CircuitFor: func(request *http.Request) (*Circuit, error) {
		if request.URL.Path == "/204" {
			return nil, nil
		}
		return circuit.gate.client.Circuit(Settings{Name: circuit.Name()})
	}}
	get(t, transport, url+"/429?retry=500")
	equal(t, status(t, circuit).State, StateOpen)

	body := &closeRecorder{Reader: strings.NewReader("order")}
	_, err := (&http.Client{Transport: transport}).Post(url+"/200", "text/plain", body)
	var rejected *RejectedError
	equal(t, errors.As(err, &rejected) && body.closed, true)
	wait, _ := rejected.RetryAfter()
	equal(t, wait > 5*time.Minute, true)
	equal(t, rejected.Reason, "HTTP 429 Too Many Requests")
	equal(t, get(t, transport, url+"/204"), 204)
}
