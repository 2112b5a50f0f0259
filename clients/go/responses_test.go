package brama

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

type (
	restyResponse  struct{ RawResponse *http.Response }
	searchResponse struct {
		StatusCode int
		Header     http.Header
		Body       io.ReadCloser
	}
	delivery      struct{ Response *http.Response }
	orderResponse struct{ StatusCode int }
)

func returning(circuit *Circuit, result any) error {
	_, err := Execute(background, circuit, func(context.Context) (any, error) { return result, nil })
	return err
}

func TestAReturnedResponseIsKnownByItsType(t *testing.T) {
	down := &http.Response{StatusCode: 503}
	for expected, results := range map[Totals][]any{
		{Failures: 1}: {down, &http.Response{StatusCode: 429}, &restyResponse{down}, &searchResponse{StatusCode: 500}},
		{Successes: 1}: {
			&http.Response{StatusCode: 200}, &http.Response{StatusCode: 404}, (*http.Response)(nil), &restyResponse{},
			(*restyResponse)(nil), &delivery{down}, &orderResponse{503},
		},
	} {
		for _, result := range results {
			circuit := standalone(t, Settings{})
			must(t, returning(circuit, result))
			equal(t, status(t, circuit).Totals, expected)
		}
	}
}

func TestAReturnedResponseIsReportedLikeThatOfATransport(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		var code int
		fmt.Sscanf(request.URL.Path, "/%d", &code)
		w.Header().Set("Retry-After", "7")
		http.Error(w, "the body", code)
	}))
	defer server.Close()
	reportOf := func(get func(circuit *Circuit, url string) (*http.Response, error)) *base.ReportItem {
		circuit := unreported(t, Config{}, base.Reporting{Load: true})
		for _, code := range []string{"401", "200", "404", "401", "403", "503"} {
			response, err := get(circuit, server.URL+"/"+code)
			must(t, err)
			body, err := io.ReadAll(response.Body)
			must(t, err)
			equal(t, string(body), "the body\n")
			response.Body.Close()
		}
		items, _ := circuit.gate.Take(true)
		item := items[0].ReportItem
		item.Load, item.Facts[0].DurationMs, item.Facts[1].DurationMs = nil, 0, 0
		return item
	}
	returned := reportOf(func(circuit *Circuit, url string) (*http.Response, error) {
		return Execute(background, circuit, func(context.Context) (*http.Response, error) { return http.Get(url) })
	})
	adapted := reportOf(func(circuit *Circuit, url string) (*http.Response, error) {
		return (&http.Client{Transport: &Transport{Circuit: circuit}}).Get(url)
	})
	equal(t, string(base.Encode(returned)), string(base.Encode(adapted)))
	equal(t, fmt.Sprint(returned.Summary.Successes, returned.Classes, returned.ClientErrors), "4 map[403:1 503:1] map[401:2 404:1]")
}

func TestOnlyARuleWithANumberMakesA4xxAFailure(t *testing.T) {
	circuit := standalone(t, Settings{Policy: Policy{Classes: map[string]int{"4xx": 3, "404": Ignored}}})
	for _, code := range []int{404, 200, 401, 401, 400} {
		must(t, returning(circuit, &http.Response{StatusCode: code}))
	}
	equal(t, status(t, circuit).Totals, Totals{Successes: 2, Failures: 3})
	equal(t, circuit.State(), StateOpen)
}

func TestTheThirdProbeThatReturnsAQueryClosesTheCircuit(t *testing.T) {
	circuit := standalone(t, Settings{})
	for range 5 {
		must(t, returning(circuit, &sql.Row{}))
	}
	equal(t, status(t, circuit).Totals, Totals{Ignored: 5})
	must(t, circuit.Open(background, "", time.Millisecond))
	eventually(t, "the expiry", func() bool { return circuit.State() == StateHalfOpen })
	for _, expected := range []State{StateHalfOpen, StateHalfOpen, StateClosed} {
		must(t, returning(circuit, &sql.Row{}))
		equal(t, circuit.State(), expected)
	}
}

type stateError string

func (e stateError) Error() string    { return "refused" }
func (e stateError) SQLState() string { return string(e) }

func TestTheOfflineBreakerCountsNoClientError(t *testing.T) {
	wrong := []error{&StatusError{404}, &StatusError{401}, stateError("23505"), sql.ErrNoRows, fmt.Errorf("rpc error: code = NotFound desc = no")}
	real := []error{&Failure{Class: "401"}, &StatusError{429}, &StatusError{503}, stateError("53300"), errBoom}
	opens := func(policy Policy, err error) bool {
		config := unreachableConfig(t)
		config.UnreachableAfter = time.Millisecond
		states := map[State]bool{}
		for _, circuit := range []*Circuit{
			standalone(t, Settings{Policy: policy}), newClient(t, config).MustCircuit(Settings{Name: "pay", Policy: policy}),
		} {
			for range 10 {
				circuit.Do(background, func(context.Context) error { return err })
			}
			states[circuit.State()] = true
		}
		equal(t, len(states), 1)
		return states[StateOpen]
	}
	for _, err := range wrong {
		equal(t, fmt.Sprint(err, opens(Policy{Adaptive: On}, err), opens(Policy{}, err)), fmt.Sprint(err, false, false))
	}
	for _, err := range real {
		equal(t, fmt.Sprint(err, opens(Policy{Adaptive: On}, err)), fmt.Sprint(err, true))
	}
	equal(t, opens(Policy{Adaptive: On, Classes: map[string]int{"404": 3}}, wrong[0]), true)

	circuit := standalone(t, Settings{Policy: Policy{Adaptive: On}})
	must(t, circuit.Open(background, "", time.Millisecond))
	eventually(t, "the expiry", func() bool { return circuit.State() == StateHalfOpen })
	circuit.Do(background, func(context.Context) error { return wrong[0] })
	equal(t, circuit.State(), StateClosed)
}

func TestAStatedServiceFollowsByDefault(t *testing.T) {
	adaptive := Policy{Adaptive: On}
	for _, c := range []struct {
		service  string
		settings Settings
		flag     string
	}{
		{"shop", Settings{Policy: adaptive}, "follow_by_default"},
		{"shop", Settings{Policy: adaptive, FollowDeployment: true}, "follow"},
		{"shop", Settings{Policy: adaptive, KeepPolicy: true}, ""},
		{"shop", Settings{}, ""},
		{"", Settings{Policy: adaptive}, ""},
	} {
		config := unreachableConfig(t)
		config.Service, c.settings.Name = c.service, "pay"
		sent := string(base.Encode(newClient(t, config).MustCircuit(c.settings).gate.Wanted()))
		equal(t, strings.Count(sent, `"follow`), min(len(c.flag), 1))
		equal(t, c.flag == "" || strings.Contains(sent, `"`+c.flag+`":true`), true)
	}
}
