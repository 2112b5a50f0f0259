package brama

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"
	"unicode/utf8"
)

func TestReasonsFollowTheVectors(t *testing.T) {
	content, err := os.ReadFile("../../tests/conformance/reasons.json")
	must(t, err)
	var vectors []struct{ Text, Reason string }
	must(t, json.Unmarshal(content, &vectors))
	equal(t, len(vectors) > 50, true)
	for _, vector := range vectors {
		if found := publicReason(described(t, Config{}, Settings{}, errors.New(vector.Text)).reason); found != vector.Reason {
			t.Errorf("%q became %q, expected %q", vector.Text, found, vector.Reason)
		}
	}
	equal(t, publicReason("bad \xff"), "bad \uFFFD")
}

func described(t *testing.T, config Config, settings Settings, err error) failure {
	config.Standalone, config.Logger, settings.Name = true, silent, "pay"
	found := inspect(err)
	return newClient(t, config).MustCircuit(settings).describe(background, err, &found)
}

func TestTheProgramChoosesReasonAndClass(t *testing.T) {
	says := func(text string) func(error) string { return func(error) string { return text } }
	panics := func(error) string { panic("bang") }
	ofClient, refused := Config{Classify: says("client"), Reason: says("of the client\nmore")}, &net.OpError{Op: "dial", Err: errBoom}
	equal(t, described(t, ofClient, Settings{Classify: says("")}, errBoom), failure{reason: "of the client\nmore", class: "client"})
	equal(t, described(t, ofClient, Settings{Classify: says("a"), Reason: says("b")}, errBoom), failure{reason: "b", class: "a"})
	equal(t, described(t, ofClient, Settings{}, &Failure{Class: "own"}).class, "own")
	equal(t, described(t, Config{Classify: panics, Reason: panics}, Settings{}, refused), failure{reason: "dial: boom", class: "net.OpError"})

	t.Setenv("BRAMA_REASONS", "type")
	equal(t, described(t, Config{}, Settings{}, fmt.Errorf("secret: %w", refused)).reason, "net.OpError")
	equal(t, described(t, Config{}, Settings{}, context.DeadlineExceeded).reason, "timeout")
	equal(t, described(t, Config{}, Settings{}, errBoom).reason, "error")
	equal(t, described(t, Config{Reasons: ReasonsText}, Settings{}, errBoom).reason, "boom")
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

func TestALongReasonIsCutBetweenCharactersAndBeforeASecret(t *testing.T) {
	reason := publicReason(described(t, Config{}, Settings{}, errors.New(strings.Repeat("żółw 🐢 ", 1000))).reason)
	equal(t, utf8.ValidString(reason) && len(reason) > 1015 && len(reason) <= 1024, true)
	equal(t, publicReason("to http://me:"+strings.Repeat("1", 3000)+"@bank"), "to")
}

func TestClasses(t *testing.T) {
	for expected, err := range map[string]error{
		"":            fmt.Errorf("a: %w", errBoom),
		"timeout":     &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded},
		"503":         errors.Join(errBoom, &StatusError{503}),
		"net.OpError": fmt.Errorf("a: %w", &net.OpError{Op: "dial", Err: errBoom}),
		"my own":      fmt.Errorf("a: %w", &Failure{Err: context.DeadlineExceeded, Class: "my\town"}),
	} {
		equal(t, described(t, Config{}, Settings{}, err).class, expected)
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
	equal(t, described(t, Config{}, Settings{}, wrapped).reason, "brama.NoSuchKey: HTTP 404 Not Found")
}

type LedgerError struct {
	StatusCode int
	Err        error
}

func (e LedgerError) Error() string { return "no ledger: " + e.Err.Error() }
func (e LedgerError) Unwrap() error { return e.Err }

func TestAnErrorWithAStatusKeepsItsTextIfTheNetworkHasCausedIt(t *testing.T) {
	_, refused := net.Dial("tcp", unreachableConfig(t).Endpoints[0])
	equal(t, described(t, Config{}, Settings{}, LedgerError{500, refused}).reason, "no ledger: "+refused.Error())
	for _, err := range []error{LedgerError{500, errBoom}, errors.Join(LedgerError{500, refused}, NoSuchKey{})} {
		equal(t, described(t, Config{}, Settings{}, err).reason, "brama.LedgerError: HTTP 500 Internal Server Error")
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
	circuit := connected(t, Settings{Policy: Policy{MaxAttempts: Off}})
	text := "to http://me:SECRET@bank " + strings.Repeat("x", 100_000)
	err := &changing{&text}
	circuit.Do(background, func(context.Context) error { return err })
	err.text = nil
	must(t, circuit.gate.client.Flush(background))
	var found struct {
		Reason string `json:"last_reason"`
	}
	must(t, json.Unmarshal(status(t, circuit).Data, &found))
	equal(t, found.Reason, "to http://bank")
}

func TestAFrozenErrorSaysWhatTheErrorSaid(t *testing.T) {
	bank := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 443}
	for _, inner := range []error{
		errBoom, context.Canceled, context.DeadlineExceeded, errors.New("unsupported protocol scheme \"\""),
		&net.OpError{Op: "read", Net: "tcp", Source: bank, Addr: bank, Err: os.ErrDeadlineExceeded},
		&net.OpError{Op: "dial", Net: "tcp", Addr: bank, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)},
		os.NewSyscallError("connect", syscall.ETIMEDOUT),
	} {
		err := &url.Error{Op: "Get", URL: "https://bank", Err: inner}
		expected := findings{text: err.Error()}
		expected.visit(err)
		found := inspect(err)
		if err.URL = "changed"; errors.As(inner, new(*net.OpError)) {
			inner.(*net.OpError).Op = "changed"
		}
		found.text, found.frozen, found.inspected = found.frozen.request.Error(), nil, expected.inspected
		equal(t, found, expected)
	}
}

func TestAFailingCallCopiesNoText(t *testing.T) {
	circuit := standalone(t, Settings{Policy: Policy{MaxAttempts: Off}})
	err := fmt.Errorf("a: %w", errors.New(strings.Repeat("token=SECRET ", 1000)))
	work := func(context.Context) error { return err }
	equal(t, testing.AllocsPerRun(1000, func() { circuit.Do(background, work) }), 0)
	equal(t, circuit.gate.outcomes.old.lastFailure.reason, "")
}

func TestOnlyTheLastItemKeepsALongText(t *testing.T) {
	var waiting outcomes
	long := strings.Repeat("a ", 10_000)
	for generation := range int64(3) {
		i := waiting.itemFor(&grant{generation: generation + 1}, failed, "", 1)
		i.count(&outcome{kind: failed}, 1, false)
		i.lastFailure.reason = long
	}
	for index, i := range waiting.items {
		equal(t, len(i.lastFailure.reason) > maxTextBytes, index == 2)
	}
	waiting.expire(never)
	equal(t, len(waiting.old.lastFailure.reason) <= maxTextBytes, true)
	equal(t, publicReason(waiting.old.lastFailure.reason), publicReason(long))
}

func TestAStatusOfGRPCIsFoundBehindWrappers(t *testing.T) {
	unavailable := errors.New("rpc error: code = Unavailable desc = down")
	equal(t, inspect(fmt.Errorf("%s: %w", strings.Repeat("a", 5000), unavailable)).grpcClass, "UNAVAILABLE")
	equal(t, inspect(fmt.Errorf("hidden: %v", unavailable)).grpcClass, "UNAVAILABLE")
}
