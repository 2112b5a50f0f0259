package brama

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"testing"

	"brama.example/brama.git/clients/go/internal/outcome"
)

func described(t *testing.T, config Config, settings Settings, err error) *outcome.Failure {
	config.Standalone, config.Logger, settings.Name = true, silent, "pay"
	return new(newClient(t, config).MustCircuit(settings).classifier.Classify(background, err, outcome.EndedCall{}).Failure)
}

func TestTheProgramChoosesReasonAndClass(t *testing.T) {
	says := func(text string) func(error) string { return func(error) string { return text } }
	panics := func(error) string { panic("bang") }
	ofClient, refused := Config{Classify: says("client"), Reason: says("of the client\nmore")}, &net.OpError{Op: "dial", Err: errBoom}
	equal(t, *described(t, ofClient, Settings{Classify: says("")}, errBoom), outcome.Failure{Reason: "of the client\nmore", Class: "client"})
	equal(t, *described(t, ofClient, Settings{Classify: says("a"), Reason: says("b")}, errBoom), outcome.Failure{Reason: "b", Class: "a"})
	equal(t, described(t, ofClient, Settings{}, &Failure{Class: "own"}).Class, "own")
	derived := described(t, Config{Classify: panics, Reason: panics, Reasons: ReasonsText}, Settings{}, refused)
	derived.Shorten()
	equal(t, *derived, outcome.Failure{Reason: "dial: boom", Class: "net.OpError"})

	equal(t, described(t, ofClient, Settings{}, &Failure{Err: errBoom, Reason: "stated"}).ReportedReason(), "stated")
	equal(t, described(t, Config{}, Settings{}, fmt.Errorf("secret: %w", refused)).ReportedReason(), "net.OpError")
	equal(t, described(t, Config{}, Settings{}, context.DeadlineExceeded).ReportedReason(), "timeout")
	equal(t, described(t, Config{}, Settings{}, errBoom).ReportedReason(), "error")
	t.Setenv("BRAMA_REASONS", "text")
	equal(t, described(t, Config{}, Settings{}, errBoom).ReportedReason(), "boom")
	equal(t, described(t, Config{Reasons: ReasonsType}, Settings{}, errBoom).ReportedReason(), "error")
}

type cycle struct{}

func (cycle) Error() string   { return "cycle" }
func (cycle) Unwrap() []error { return []error{cycle{}, cycle{}} }

func TestBrokenErrorsFailNoGuard(t *testing.T) {
	circuit := standalone(t, Settings{Policy: Policy{MaxAttempts: Off}})
	for _, err := range []error{
		(*url.Error)(nil), (*Failure)(nil), fmt.Errorf("a: %w", (*url.Error)(nil)), &url.Error{}, cycle{},
		errors.Join((*net.DNSError)(nil), &RejectedError{}),
	} {
		equal(t, circuit.Do(background, func(context.Context) error { return err }) == err, true)
	}
	equal(t, status(t, circuit).Totals, Totals{Failures: 5, Ignored: 1})
}

func TestClasses(t *testing.T) {
	for expected, err := range map[string]error{
		"":            fmt.Errorf("a: %w", errBoom),
		"timeout":     &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded},
		"503":         errors.Join(errBoom, &StatusError{503}),
		"net.OpError": fmt.Errorf("a: %w", &net.OpError{Op: "dial", Err: errBoom}),
		"my own":      fmt.Errorf("a: %w", &Failure{Err: context.DeadlineExceeded, Class: "my\town"}),
	} {
		equal(t, described(t, Config{}, Settings{}, err).Class, expected)
	}
}

type NoSuchKey struct{}

func (NoSuchKey) Error() string   { return "the body" }
func (NoSuchKey) StatusCode() int { return 404 }

func TestARuleMatchesByTypeAndByStatus(t *testing.T) {
	wrapped := &url.Error{Op: "Get", Err: NoSuchKey{}}
	for _, classes := range []map[string]int{
		{"brama.NoSuchKey": Ignored, "404": 1}, {"url.Error": 1, "404": Ignored},
		{"brama.NoSuchKey": 1, "404": Ignored}, {"brama.NoSuchKey": 1, "4xx": Ignored},
	} {
		circuit := standalone(t, Settings{Policy: Policy{Classes: classes}})
		circuit.Do(background, func(context.Context) error { return wrapped })
		equal(t, status(t, circuit).Totals, Totals{Ignored: 1})
	}
	equal(t, described(t, Config{}, Settings{}, wrapped).ReportedReason(), "url.Error: HTTP status 404, NoSuchKey")
	equal(t, described(t, Config{Reasons: ReasonsText}, Settings{}, wrapped).ReportedReason(), "brama.NoSuchKey: HTTP 404 Not Found")
}

type LedgerError struct {
	StatusCode int
	Err        error
}

func (e LedgerError) Error() string { return "no ledger: " + e.Err.Error() }
func (e LedgerError) Unwrap() error { return e.Err }

func TestAnErrorWithAStatusKeepsItsTextIfTheNetworkHasCausedIt(t *testing.T) {
	t.Setenv("BRAMA_REASONS", "text")
	_, refused := net.Dial("tcp", unreachableConfig(t).Endpoints[0])
	equal(t, described(t, Config{}, Settings{}, LedgerError{500, refused}).ReportedReason(), "no ledger: "+refused.Error())
	for _, err := range []error{LedgerError{500, errBoom}, errors.Join(LedgerError{500, refused}, NoSuchKey{})} {
		equal(t, described(t, Config{}, Settings{}, err).ReportedReason(), "brama.LedgerError: HTTP 500 Internal Server Error")
	}
}

func TestAMistakeExcusesNoOtherErrorOfItsGroup(t *testing.T) {
	circuit := standalone(t, Settings{})
	_, mistake := url.Parse(":")
	for _, other := range []error{mistake, errBoom, nil} {
		circuit.Do(background, func(context.Context) error { return errors.Join(other, mistake) })
	}
	equal(t, status(t, circuit).Totals, Totals{Failures: 1, Ignored: 2})
}

// The text of a changing error is gone after its call.
type changing struct{ text *string }

func (c changing) Error() string { return *c.text }

func TestAReportHasTheTextThatAnErrorHadInItsCall(t *testing.T) {
	t.Setenv("BRAMA_REASONS", "text")
	circuit := connected(t, Settings{Policy: Policy{MaxAttempts: Off}})
	text := "to http://me:SECRET@bank " + strings.Repeat("x", 100_000)
	err := &changing{&text}
	circuit.Do(background, func(context.Context) error { return err })
	err.text = nil
	equal(t, lastReason(t, circuit), "to http://bank")
}

func TestAFailingCallCopiesNoText(t *testing.T) {
	circuit := standalone(t, Settings{Policy: Policy{MaxAttempts: Off}})
	err := fmt.Errorf("a: %w", errors.New(strings.Repeat("token=SECRET ", 1000)))
	work := func(context.Context) error { return err }
	equal(t, testing.AllocsPerRun(1000, func() { circuit.Do(background, work) }), 0)
	items, _ := circuit.gate.Take(true)
	equal(t, items[0].Reason, "")
}
