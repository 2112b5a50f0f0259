package brama

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/textproto"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// tests/integrations/sdks has real libraries. These types have the shapes of those that take too
// long to build.
type (
	anError     struct{}
	googleError struct {
		anError
		Code   int
		Header http.Header
		Errors []struct{ Reason string }
	}
	azureError struct {
		anError
		ErrorCode   string
		RawResponse *http.Response
	}
	kubernetesStatus struct {
		Status, Reason string
		Details        *struct{ RetryAfterSeconds int32 }
		Code           int32
	}
	kubernetesError struct {
		anError
		ErrStatus kubernetesStatus
	}
	twilioError struct {
		anError
		Code, Status int
	}
	bodyError struct {
		anError
		statusCode int
		Body       any
		Cause      error
	}
	connectCode  uint32
	connectError struct{ anError }
	panicError   struct{ twilioError }
)

func (anError) Error() string          { return "an error" }
func (connectCode) String() string     { return "resource_exhausted" }
func (connectError) Code() connectCode { return 8 }
func (panicError) ErrorCode() string   { panic("bang") }

// unreported is a circuit whose items the test takes, because its client has not started the
// reporter. It has a view, so no call waits.
func unreported(t *testing.T, config Config, report base.Reporting) *Circuit {
	config.Endpoints, config.Logger = unreachableConfig(t).Endpoints, silent
	// The interval keeps the outcomes from becoming old.
	config.UnreachableAfter, config.ReportInterval = time.Hour, time.Minute
	client, err := assembleClient(config)
	must(t, err)
	t.Cleanup(client.runtime.ShutDown)
	circuit := client.MustCircuit(Settings{Name: "pay"})
	circuit.gate.OnView(&base.CircuitView{Admit: base.AdmitAll, State: base.StateClosed, Generation: 1, Report: &report}, true)
	return circuit
}

// reportedFacts are those of the items after a call for each error.
func reportedFacts(t *testing.T, config Config, errs ...error) (found [][]base.FailureFacts) {
	circuit := unreported(t, config, base.Reporting{})
	for _, err := range errs {
		circuit.Do(background, func(context.Context) error { return err })
	}
	items, _ := circuit.gate.Take(true)
	for _, taken := range items {
		found = append(found, taken.Facts)
	}
	return found
}

// factsText leaves out the facts of databases and groups.
func factsText(t *testing.T, config Config, err error) (text string) {
	for _, f := range reportedFacts(t, config, err)[0] {
		text = fmt.Sprint(f.Status, f.Codes) + map[bool]string{true: " timeout"}[f.Timeout] + map[bool]string{true: " network"}[f.Network]
		if f.RetryAfterMs != nil {
			text += fmt.Sprint(" ", *f.RetryAfterMs)
		}
	}
	return strings.TrimPrefix(text, "0 []")
}

func TestFactsAreFoundByShapeAndThroughCauses(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	header := http.Header{"retry-after-ms": {"250"}, "Retry-After": {"3"}}
	loop, unread := &bodyError{statusCode: 503}, strings.NewReader(`{"code": "unread"}`)
	loop.Body, loop.Cause = loop, loop
	for _, c := range []struct {
		err   error
		facts string
	}{
		{&googleError{Code: 403, Header: header, Errors: []struct{ Reason string }{{"quota"}}}, "403 [quota googleError] 250"},
		{&googleError{Code: 403, Header: http.Header{"Retry-After": {"soon"}}}, "403 [googleError]"},
		{&azureError{ErrorCode: "ServerBusy", RawResponse: &http.Response{StatusCode: 503, Header: header}}, "503 [ServerBusy azureError] 250"},
		{&kubernetesError{ErrStatus: kubernetesStatus{"", "Many", &struct{ RetryAfterSeconds int32 }{2}, 429}}, "429 [Many kubernetesError] 2000"},
		{twilioError{Code: 20404, Status: 404}, "404 [twilioError]"},
		{twilioError{Code: 404, Status: 503}, "503 [twilioError]"},
		{connectError{}, "0 [resource_exhausted]"},
		{bodyError{statusCode: 400, Body: []byte(`{"error": {"type": "b", "code": "a", "reason": "a text"}}`)}, "400 [a b bodyError]"},
		{bodyError{statusCode: 400, Body: `{"code": "a", "reason": "b", "type": "c", "error": "d"}`}, "400 [a b c bodyError]"},
		{bodyError{statusCode: 400, Body: `{"error": {"status": "b", "details": [{"reason": "a"}]}}`}, "400 [a b bodyError]"},
		{bodyError{statusCode: 400, Body: unread}, "400 [bodyError]"},
		{&Failure{Err: &StatusError{503}, RetryAfter: time.Second}, "503 [StatusError] 1000"},

		{LedgerError{404, fmt.Errorf("a: %w", twilioError{Status: 503})}, "503 [twilioError]"},
		{LedgerError{404, connectError{}}, "0 [resource_exhausted]"},
		{LedgerError{400, azureError{ErrorCode: "Throttling"}}, "400 [Throttling LedgerError]"},
		{LedgerError{404, refused}, "404 [LedgerError] network"},
		{bodyError{statusCode: 404, Cause: os.ErrDeadlineExceeded}, "404 [bodyError] timeout"},
		{&url.Error{Op: "Get", Err: twilioError{Status: 429}}, "429 [twilioError]"},
		{fmt.Errorf("%w: %w", errBoom, twilioError{Status: 404}), "404 [twilioError]"},
		{fmt.Errorf("%w: %w", twilioError{Status: 404}, errBoom), "404 [twilioError]"},
		{fmt.Errorf("%w: %w", twilioError{Status: 502}, twilioError{Status: 404}), "404 [twilioError]"},

		{errBoom, ""}, {refused, ""}, {LedgerError{404, context.DeadlineExceeded}, ""},
		{&Failure{Err: twilioError{Status: 404}, Class: "own"}, ""},
		{&textproto.Error{Code: 550}, ""}, {twilioError{Status: 137}, ""}, {bodyError{statusCode: 125}, ""}, {syscall.Errno(404), ""},

		{panicError{twilioError{Status: 404}}, "404 [panicError]"}, {loop, "503 [bodyError]"},
		{(*googleError)(nil), ""}, {(*url.Error)(nil), ""}, {cycle{}, ""},
	} {
		if found := factsText(t, Config{}, c.err); found != c.facts {
			t.Errorf("%T has %q, expected %q", c.err, found, c.facts)
		}
	}
	equal(t, int64(unread.Len()), unread.Size())
}

func TestTheProgramCanKeepFactsOutOfReportsOnlyByAClass(t *testing.T) {
	err := bodyError{statusCode: 404, Body: base.Object{"code": "private"}}
	equal(t, factsText(t, Config{Reasons: ReasonsText}, err), "404 [private bodyError]")
	equal(t, factsText(t, Config{Classify: func(error) string { return "own" }}, err), "")
	equal(t, factsText(t, Config{Classify: func(error) string { return "" }}, err), "404 [private bodyError]")
}

func TestEqualFactsShareAnEntryAndTheNewestComesLast(t *testing.T) {
	after := func(wait time.Duration) error { return &Failure{Err: twilioError{Status: 429}, RetryAfter: wait} }
	found := reportedFacts(t, Config{}, after(time.Second), after(0), after(0), after(time.Minute))
	equal(t, string(base.Encode(found)), `[[{"failures":2,"status":429,"codes":["twilioError"]},{"failures":2,"status":429,"codes":["twilioError"],"retry_after_ms":60000}]]`)
}

func TestFurtherFactsBeginABoundedNumberOfItems(t *testing.T) {
	var errs []error
	for number := range 1100 {
		errs = append(errs, azureError{ErrorCode: fmt.Sprint("code", number)})
	}
	items := reportedFacts(t, Config{}, errs...)
	const itemsWithFacts, entriesPerItem = 64, 16
	equal(t, len(items), itemsWithFacts)
	for index, entries := range items {
		equal(t, len(entries), entriesPerItem)
		equal(t, entries[0].Codes[0], fmt.Sprint("code", index*entriesPerItem))
	}
}

func TestOldAndLateClientErrorsCountAsSuch(t *testing.T) {
	config := clusterConfig(t)
	config.ReportInterval = time.Minute
	circuit := connectedWith(t, config, Settings{Policy: Policy{Adaptive: On}})
	// The first is a client error by its class, and the second by its facts.
	errs := []error{&StatusError{404}, sql.ErrNoRows, errBoom}
	var late []*Call
	for _, err := range errs {
		call, rejection := circuit.Allow(background)
		must(t, rejection)
		late = append(late, &call)
		circuit.Do(background, func(context.Context) error { return err })
	}
	circuit.gate.OnNewCluster() // All calls so far become old.
	for index, call := range late {
		call.Done(errs[index])
	}
	found := status(t, circuit)
	var counted struct {
		WrongRequests int `json:"wrong_requests"`
	}
	must(t, json.Unmarshal(found.Data, &counted))
	equal(t, [2]int{int(found.Totals.Failures), counted.WrongRequests}, [2]int{6, 4})
}

func TestOnlyAnAdaptiveCircuitCountsA403WithRetryAfter(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		w.Header()["Retry-After"] = request.URL.Query()["after"]
		http.Error(w, "no", http.StatusForbidden)
	}))
	defer server.Close()
	for _, c := range []struct {
		adaptive       Switch
		query, meaning string
		isFailure      func(*http.Response) bool
	}{
		{On, "?after=60", "throttled", nil}, {On, "", "", nil}, {Off, "?after=60", "", nil},
		{On, "?after=60", "", func(*http.Response) bool { return false }},
	} {
		circuit := connected(t, Settings{Policy: Policy{Adaptive: c.adaptive, HonorRetryAfter: On}})
		response, err := (&http.Client{Transport: &Transport{Circuit: circuit, IsFailure: c.isFailure}}).Get(server.URL + c.query)
		must(t, err)
		body, err := io.ReadAll(response.Body)
		must(t, errors.Join(err, response.Body.Close()))
		equal(t, string(body), "no\n")
		var found struct {
			Status
			Meaning string `json:"last_meaning"`
		}
		must(t, json.Unmarshal(status(t, circuit).Data, &found))
		equal(t, found.Totals.Failures == 1, c.meaning != "")
		equal(t, found.State, StateClosed)
		equal(t, found.Meaning, c.meaning)
	}
}

// A lazyError notes the calls of its getters.
type lazyError struct {
	anError
	code   string
	called []string
}

func (e *lazyError) get(name string) string {
	e.called = append(e.called, name)
	return name
}

func (e *lazyError) Code() string     { return e.get("Code") }
func (e *lazyError) Reason() string   { return e.get("Reason") }
func (e *lazyError) Type() string     { return e.get("Type") }
func (e *lazyError) Meta() string     { return e.get("Meta") }
func (e *lazyError) Response() string { return e.get("Response") }
func (e *lazyError) RawJSON() string  { return e.get("RawJSON") }

func TestOnlyAnAllowedGetterWithoutAStoredValueRuns(t *testing.T) {
	stored, lazy := &lazyError{code: "stored"}, &lazyError{}
	equal(t, factsText(t, Config{}, stored), "0 [stored]")
	equal(t, factsText(t, Config{}, lazy), "0 [Code]")
	equal(t, fmt.Sprint(stored.called, lazy.called), "[] [Code]")
}

func TestAnAdaptiveCircuitReportsHowLongItsFailuresRan(t *testing.T) {
	circuit := unreported(t, Config{}, base.Reporting{Load: true})
	for index, err := range []error{
		context.DeadlineExceeded, &Failure{Class: "timeout"}, &StatusError{504}, errBoom, &Failure{Class: "own"},
	} {
		call, rejection := circuit.Allow(background)
		must(t, rejection)
		call.ticket.AdmittedAt = call.ticket.AdmittedAt.Add(-time.Duration(index+1) * time.Hour)
		call.Done(err)
	}
	items, _ := circuit.gate.Take(true)
	var found []string
	for _, f := range items[0].Facts {
		found = append(found, fmt.Sprint(f.Failures, f.Timeout, f.Status, base.Millis(f.DurationMs).Duration().Round(time.Hour)))
	}
	equal(t, strings.Join(found, ", "), "2 true 0 2h0m0s, 1 false 504 3h0m0s")
}
