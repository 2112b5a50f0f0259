package brama

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// bramatest/streams_test.go has the tests that need fake time.

func flowing(t *testing.T, circuit *Circuit) *Call {
	t.Helper()
	call, err := circuit.Allow(background)
	must(t, err)
	call.Item()
	call.Item()
	return &call
}

func onlyItem(t *testing.T, circuit *Circuit) *base.ReportItem {
	t.Helper()
	items, _ := circuit.gate.Take(false)
	equal(t, len(items), 1)
	return items[0].ReportItem
}

func TestAStreamReportsItsFirstItemAndItsEnd(t *testing.T) {
	hooks := 0
	circuit := unreported(t, Config{OnCall: func(*Circuit, Outcome, time.Duration) { hooks++ }}, base.Reporting{FirstItems: true, Load: true})
	expect := func(successes, failures uint64, streams base.Streams) *base.ReportItem {
		t.Helper()
		item := onlyItem(t, circuit)
		equal(t, [2]uint64{item.Summary.Successes, item.Summary.Failures}, [2]uint64{successes, failures})
		equal(t, item.Streams, streams)
		return item
	}
	good, refused, broken := flowing(t, circuit), flowing(t, circuit), flowing(t, circuit)
	first := expect(3, 0, base.Streams{FirstItems: 3}).Load
	equal(t, first.Running == 0 && first.SuccessUs > 0 && hooks == 0, true)
	good.Done(nil)
	equal(t, *expect(0, 0, base.Streams{Completed: 1}).Load, *first)
	refused.Done(&StatusError{404})
	expect(0, 1, base.Streams{})
	broken.Done(context.DeadlineExceeded)
	last := expect(0, 1, base.Streams{Broken: 1})
	equal(t, last.Facts[0].DurationMs == 0 && last.Load.TimeoutMs == 0, true)

	// While streams break, only a good end is a success. After it, first items count again.
	flowing(t, circuit).Done(nil)
	expect(1, 0, base.Streams{})
	flowing(t, circuit).Done(nil)
	expect(1, 0, base.Streams{FirstItems: 1, Completed: 1})
	equal(t, hooks, 5)
}

func TestAnOldClusterGetsOnlyTheEndOfAStream(t *testing.T) {
	circuit := unreported(t, Config{}, base.Reporting{})
	flowing(t, circuit).Done(nil)
	item := onlyItem(t, circuit)
	equal(t, item.Summary.Successes == 1 && !strings.Contains(string(base.Encode(item)), "streams"), true)
}

func TestAStreamCountsOnceInTheTotalsOfTheCluster(t *testing.T) {
	circuit := connected(t, Settings{})
	good, broken := flowing(t, circuit), flowing(t, circuit)
	equal(t, status(t, circuit).Totals, Totals{})
	good.Done(nil)
	equal(t, status(t, circuit).Totals, Totals{Successes: 1})
	broken.Done(errBoom)
	equal(t, status(t, circuit).Totals, Totals{Successes: 1, Failures: 1})
}

func TestOnlyAWaitingCallHasASlot(t *testing.T) {
	circuit := limited(t, &base.ViewLimit{Running: 1, Share: 1}, true)
	endless := flowing(t, circuit)
	unread := &http.Response{StatusCode: 200, Body: io.NopCloser(iotest.OneByteReader(strings.NewReader("text")))}
	must(t, returning(circuit, unread))
	_, err := circuit.Allow(background)
	must(t, err)
	// Neither end may free the slot of the waiting call.
	endless.Done(nil)
	must(t, unread.Body.Close())
	matches(t, circuit.Do(background, succeed), ErrRejected)
}

func TestOnlyAnEnforcedTimeoutIsReported(t *testing.T) {
	circuit := unreported(t, Config{}, base.Reporting{Load: true}).client.MustCircuit(Settings{Name: "pay", Timeout: time.Hour, StreamTimeout: time.Minute})
	flowing(t, circuit).Done(nil)
	equal(t, onlyItem(t, circuit).Load.TimeoutMs, time.Hour.Milliseconds())
	ExecuteStream(background, circuit, func(context.Context, func()) (int, error) { return 0, nil })
	equal(t, onlyItem(t, circuit).Load.TimeoutMs, time.Minute.Milliseconds())
	_, err := circuit.client.Circuit(Settings{Name: "pay", StreamTimeout: 5})
	matches(t, err, ErrConfig)
}

func TestARejectionHasTheCauseAndTheMessageOfTheCluster(t *testing.T) {
	circuit := limited(t, nil, true)
	view := base.CircuitView{Admit: base.AdmitAll, State: base.StateClosed, Generation: 1, Shedding: &base.Shedding{}}
	view.Rejection.Cause = "quota"
	circuit.gate.OnView(&view, true)
	rejection := circuit.Do(background, succeed).(*RejectedError)
	equal(t, rejection.Cause == CauseShedding && rejection.SheddingCause == SheddingQuota, true)

	session := reflect.ValueOf(circuit.client.runtime).Elem().FieldByName("reporter").Elem().FieldByName("session").FieldByName("ID").String()
	for message, expected := range map[string]string{"": "has suspended this client", "all of chat fails": "rejected the call: all of chat fails"} {
		view.Suspension = &base.Suspension{Revision: 1, Sessions: []string{session}, Message: message}
		circuit.gate.OnView(&view, true)
		rejection = circuit.Do(background, succeed).(*RejectedError)
		equal(t, rejection.SheddingCause == "" && strings.Contains(rejection.Error(), expected), true)
	}
}

// guardedGets make a request in each way in which the client sees the body.
var guardedGets = map[string]func(*Circuit, string) (*http.Response, error){
	"Transport": func(circuit *Circuit, url string) (*http.Response, error) {
		return (&http.Client{Transport: &Transport{Circuit: circuit}}).Get(url)
	},
	"Execute": func(circuit *Circuit, url string) (*http.Response, error) {
		return Execute(background, circuit, func(ctx context.Context) (*http.Response, error) {
			request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
			return http.DefaultClient.Do(request)
		})
	},
}

func TestACallEndsWithItsBody(t *testing.T) {
	event := "data: " + strings.Repeat("a", 100_000) + "\n\n"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		io.WriteString(w, event)
		if w.(http.Flusher).Flush(); request.URL.Path == "/cut" {
			panic(http.ErrAbortHandler)
		} else if request.URL.Path == "/hang" {
			<-request.Context().Done()
		}
	}))
	defer server.Close()
	for name, get := range guardedGets {
		for path, c := range map[string]struct {
			settings Settings
			err      error
			expected Totals
		}{
			"/good": {Settings{Timeout: time.Hour, StreamTimeout: time.Hour}, nil, Totals{Successes: 1}},
			"/cut":  {Settings{}, io.ErrUnexpectedEOF, Totals{Failures: 1}},
			"/hang": {Settings{StreamTimeout: 200 * time.Millisecond}, ErrStreamTimeout, Totals{Failures: 1}},
		} {
			t.Run(name+path, func(t *testing.T) {
				circuit := standalone(t, c.settings)
				private[base.Stalls](circuit.client.runtime, "stalls").Stop()
				var body []byte
				response, err := get(circuit, server.URL+path)
				if err == nil {
					defer response.Body.Close()
					body, err = io.ReadAll(response.Body)
				}
				matches(t, err, c.err)
				equal(t, string(body) == event || errors.Is(err, context.DeadlineExceeded), true)
				equal(t, status(t, circuit).Totals, c.expected)
			})
		}
	}
}
