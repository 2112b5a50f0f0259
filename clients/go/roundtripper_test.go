package brama

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

// dependency answers with the status in the path. With another path, it calls onHang and hangs,
// for /body after the head.
func dependency(t *testing.T, onHang func()) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if code, err := strconv.Atoi(request.URL.Path[1:]); err == nil {
			w.Header().Set("Retry-After", request.URL.Query().Get("retry"))
			w.WriteHeader(code)
			return
		}
		io.Copy(io.Discard, request.Body)
		if request.URL.Path == "/body" {
			w.(http.Flusher).Flush()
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

func TestARedirectToTheSameCircuitIsNoSignOfHealth(t *testing.T) {
	target := dependency(t, func() {})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		http.Redirect(w, request, target+request.URL.Path, http.StatusFound)
	}))
	defer server.Close()
	totals := func(path string, check func(*http.Request, []*http.Request) error) Totals {
		circuit := standalone(t, Settings{})
		client := &http.Client{Transport: &Transport{Circuit: circuit}, CheckRedirect: check, Timeout: time.Minute}
		for range 10 {
			if response, err := client.Get(server.URL + path); err == nil {
				must(t, response.Body.Close())
			}
		}
		return status(t, circuit).Totals
	}
	// The first redirect is a success, because nothing has shown yet that the client follows it.
	equal(t, totals("/503", nil), Totals{Successes: 1, Ignored: 4, Failures: 5, Rejected: 5})
	equal(t, totals("/200", nil), Totals{Successes: 11, Ignored: 9})
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	equal(t, totals("/503", stay), Totals{Successes: 10})
}

func TestARequestThatNeverReachesTheDependencyIsIgnored(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path == "/reset" {
			panic(http.ErrAbortHandler)
		} else if request.URL.Path == "/proxy" {
			w.Header().Set("Brama-Rejected", "open")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	server.EnableHTTP2, server.Config.MaxHeaderBytes = true, 4096
	server.StartTLS()
	defer server.Close()
	circuit := standalone(t, Settings{})
	transport := &Transport{Circuit: circuit, Base: server.Client().Transport}
	get(t, transport, server.URL)
	for _, change := range []func(*http.Request){
		func(r *http.Request) { r.Header.Set("Cookie", strings.Repeat("a", 40_000)) },
		func(r *http.Request) { r.Header.Set("Connection", "upgrade") },
		func(r *http.Request) { r.Host = "a b" },
		func(r *http.Request) { r.URL.Path = "/reset" },
	} {
		request, err := http.NewRequest(http.MethodGet, server.URL, nil)
		must(t, err)
		change(request)
		_, err = transport.RoundTrip(request)
		equal(t, err != nil, true)
	}
	get(t, transport, server.URL+"/proxy")
	equal(t, status(t, circuit).Totals, Totals{Successes: 1, Ignored: 4, Failures: 1})
}

func TestTheTimeoutOfAnHTTPClientIsAFailure(t *testing.T) {
	url := dependency(t, func() {})
	circuit := openedByATimeout(t, 0)
	client := &http.Client{Transport: beginsInTime{&Transport{Circuit: circuit}}, Timeout: 20 * time.Millisecond}
	_, err := client.Get(url + "/hang")
	equal(t, err != nil, true)
	equal(t, circuit.State(), StateOpen)
}

// closedFirst forces a race of net/http: a failed write closes the connection, and the caller gets
// the error of the goroutine that reads from it.
type closedFirst struct{}

func (closedFirst) RoundTrip(request *http.Request) (*http.Response, error) {
	isConnected := false
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { isConnected = true }}
	response, err := http.DefaultTransport.RoundTrip(request.WithContext(httptrace.WithClientTrace(request.Context(), trace)))
	if err != nil && isConnected {
		err = &net.OpError{Op: "read", Net: "tcp", Err: net.ErrClosed}
	}
	return response, err
}

func TestAClosedConnectionOfAValidRequestIsAFailure(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer server.Close()
	circuit := standalone(t, Settings{})
	_, err := (&http.Client{Transport: &Transport{Circuit: circuit, Base: closedFirst{}}}).Get(server.URL)
	matches(t, err, net.ErrClosed)
	equal(t, status(t, circuit).Totals, Totals{Failures: 1})
}

func TestMistakesOfTheCallerAreIgnored(t *testing.T) {
	url, circuit := dependency(t, func() {}), standalone(t, Settings{})
	mistakes := []func(*http.Request){
		func(r *http.Request) { r.Header.Set("X-Api-Key", "a\nb") },
		func(r *http.Request) { r.Header.Set("a b", "c") },
		func(r *http.Request) { r.Method = "a b" },
		func(r *http.Request) { r.URL.Scheme = "htp" },
		func(r *http.Request) { r.URL.Host = "" },
		func(r *http.Request) { r.URL.RawQuery = "a\x00" },
		func(r *http.Request) { r.ContentLength = 5 },
		func(r *http.Request) { r.ContentLength, r.Body = 5, io.NopCloser(strings.NewReader("a")) },
	}
	newRequest := func(mistake func(*http.Request)) *http.Request {
		request, err := http.NewRequest(http.MethodPost, url+"/hang", nil)
		must(t, err)
		request.Body = nil
		mistake(request)
		return request
	}
	var calls uint64
	isIgnored := func(_ *http.Response, err error) {
		t.Helper()
		calls++
		if found := status(t, circuit).Totals; found != (Totals{Ignored: calls}) {
			t.Fatal(found, err)
		}
	}
	for _, mistake := range append(mistakes, func(r *http.Request) { r.Body = io.NopCloser(iotest.ErrReader(errBoom)) }) {
		isIgnored((&Transport{Circuit: circuit}).RoundTrip(newRequest(mistake)))
		isIgnored((&Transport{Circuit: circuit, Base: closedFirst{}}).RoundTrip(newRequest(mistake)))
	}
	for _, mistake := range mistakes {
		// Execute sees only the error, and that of the race in closedFirst proves no mistake.
		var err error
		eventually(t, "the error of the mistake", func() bool {
			_, err = http.DefaultClient.Do(newRequest(mistake))
			return !errors.Is(err, net.ErrClosed)
		})
		isIgnored(Execute(background, circuit, func(context.Context) (*http.Response, error) { return nil, err }))
	}
}

func TestATimeoutInTheLocalPoolIsIgnoredOnlyBesideASuccess(t *testing.T) {
	busy := make(chan struct{})
	url := dependency(t, func() { close(busy) })
	base := &http.Transport{MaxConnsPerHost: 1}
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/hang", nil)
	must(t, err)
	go base.RoundTrip(request)
	receive(t, busy)
	circuit := openedByATimeout(t, 0)
	client := &http.Client{Transport: beginsInTime{&Transport{Circuit: circuit, Base: base}}, Timeout: 500 * time.Millisecond}

	trace := &httptrace.ClientTrace{GetConn: func(string) { circuit.Do(background, succeed) }}
	client.Do(request.WithContext(httptrace.WithClientTrace(background, trace)))
	equal(t, status(t, circuit).Totals, Totals{Successes: 1, Ignored: 1})
	client.Get(url + "/200")
	equal(t, circuit.State(), StateOpen)
}

func TestAMalformedResponseIsAFailure(t *testing.T) {
	for _, head := range []string{
		"302 Found\r\nLocation: http://[", "200 OK\r\nContent-Length: 1\r\nContent-Length: 2", "200 OK\r\na: \x00",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if conn, _, err := w.(http.Hijacker).Hijack(); err == nil {
				io.WriteString(conn, "HTTP/1.1 "+head+"\r\n\r\n")
				conn.Close()
			}
		}))
		defer server.Close()
		circuit := standalone(t, Settings{})
		Execute(background, circuit, func(context.Context) (*http.Response, error) { return http.Get(server.URL) })
		equal(t, status(t, circuit).Totals, Totals{Failures: 1})
	}
}

func TestABodyThatHangsIsATimeout(t *testing.T) {
	url := dependency(t, func() {})
	for title, limits := range map[string][2]time.Duration{"client": {100 * time.Millisecond, 0}, "circuit": {0, 100 * time.Millisecond}} {
		t.Run(title, func(t *testing.T) {
			circuit := openedByATimeout(t, limits[1])
			client := &http.Client{Transport: beginsInTime{&Transport{Circuit: circuit}}, Timeout: limits[0]}
			if response, err := client.Get(url + "/body"); err == nil {
				io.ReadAll(response.Body)
				response.Body.Close()
			}
			equal(t, circuit.State(), StateOpen)
		})
	}
}

func TestABodyThatIsReadClosedOrForgottenIsASuccess(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 1<<20)) }))
	defer server.Close()
	circuit := standalone(t, Settings{Timeout: time.Hour})
	var bodies [3]io.ReadCloser
	for index := range bodies {
		response, err := (&http.Client{Transport: &Transport{Circuit: circuit}}).Get(server.URL)
		must(t, err)
		defer response.Body.Close()
		bodies[index] = response.Body
	}
	_, err := io.ReadAll(bodies[0])
	must(t, errors.Join(err, bodies[1].Close()))
	equal(t, status(t, circuit).Totals.Successes >= 2, true)
	eventually(t, "the third", func() bool { return status(t, circuit).Totals == Totals{Successes: 3} })
	// The end of the call does not end its body.
	_, err = io.ReadAll(bodies[2])
	must(t, err)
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
		return circuit.client.Circuit(Settings{Name: circuit.Name()})
	}}
	get(t, transport, url+"/429?retry=500")
	equal(t, status(t, circuit).State, StateOpen)

	body := &closeRecorder{Reader: strings.NewReader("order")}
	_, err := (&http.Client{Transport: transport}).Post(url+"/200", "text/plain", body)
	rejected, ok := errors.AsType[*RejectedError](err)
	equal(t, ok && body.closed, true)
	wait, _ := rejected.RetryAfter()
	equal(t, wait > 5*time.Minute, true)
	equal(t, rejected.Reason, "HTTP 429 Too Many Requests")
	equal(t, get(t, transport, url+"/204"), 204)
}
