package outcome

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
)

type CardError struct {
	text
	StatusCode int
	Code       string
}

type MessageError struct{ Code, Reason, Type, Status, Err string }

func (MessageError) Error() string { return "PRIVATE words" }

func TestATypeReasonHasWhatTheErrorSaysApartFromItsText(t *testing.T) {
	get := func(cause error) error { return &url.Error{Op: "Get", URL: "http://bank/private", Err: cause} }
	declined, message := CardError{value, 402, "expired_card"}, "no user private"
	for _, c := range []struct {
		err    error
		reason string
	}{
		{get(refused), "url.Error: ECONNREFUSED"},
		{fmt.Errorf("private: %w", get(refused)), "url.Error: ECONNREFUSED"},
		{get(&net.OpError{Err: os.NewSyscallError("read", syscall.Errno(9999))}), "url.Error: errno 9999"},
		{get(&net.OpError{Err: &net.DNSError{Err: "no such host", Name: "private"}}), "url.Error: caused by net.DNSError"},
		{get(io.EOF), "url.Error: caused by io.EOF"},
		{get(context.DeadlineExceeded), "url.Error: caused by context.DeadlineExceeded"},
		{get(errBoom), "url.Error"},
		{declined, "CardError: HTTP status 402, expired_card"},
		{CardError{value, 503, ""}, "CardError: HTTP status 503"},
		{postgres("FATAL", "53300"), "pgError: SQLSTATE 53300"},
		{mysql(1040, "08004"), "mysqlError: SQLSTATE 08004, error 1040"},
		{fmt.Errorf("private: %w", errors.New(redisPoolTimeout)), "redis.ErrPoolTimeout"},
		{errors.New("sql: no rows in result set"), "sql.ErrNoRows"},
		{errors.New("private: rpc error: code = Unavailable desc = private"), "UNAVAILABLE"},
		{MessageError{message, message, message, message, message}, "MessageError"},

		{errors.Join(errBoom, refused, declined), "net.OpError: ECONNREFUSED"},
		{errors.Join(refused, get(os.ErrDeadlineExceeded)), "url.Error: caused by os.ErrDeadlineExceeded"},
		{errors.Join(errBoom, io.ErrUnexpectedEOF), "io.ErrUnexpectedEOF"},
		{fmt.Errorf("%w: %w", errBoom, declined), "CardError: HTTP status 402, expired_card"},
	} {
		for _, rules := range []Classifier{
			{Settings: &base.Settings{HidesTexts: true}},
			{Settings: &base.Settings{HidesTexts: true, Standalone: true}},
			{Settings: &base.Settings{HidesTexts: true}, Class: Choice{OfClient: func(error) string { return "own" }}},
		} {
			f := failureOf(rules, c.err)
			if reason := typeless.Replace(PublicReason(f.ReportedReason())); reason != c.reason {
				t.Errorf("%v has the reason %q, expected %q", c.err, reason, c.reason)
			}
			if all := fmt.Sprint(f.Class, f.TypeClass, f.Facts); strings.Contains(strings.ToLower(all), "private") {
				t.Errorf("%v has the class and the facts %s", c.err, all)
			}
		}
	}
}

func TestTheLastTextIsCleanedLikeAReason(t *testing.T) {
	var last LastText
	equal(t, last.Cleaned(), "")
	for _, text := range []string{"to http://me:" + strings.Repeat("1", 3000) + "@bank", "\n pwd=1\nmore"} {
		f := failureOf(Classifier{Settings: &base.Settings{HidesTexts: true}}, errors.New(text))
		last.Keep(f)
		equal(t, last.Cleaned(), PublicReason(text))
	}
}

func TestALazyReasonSaysWhatTheErrorSaidInItsCall(t *testing.T) {
	rules := Classifier{Settings: &base.Settings{HidesTexts: true}}
	card, request := &CardError{value, 402, "expired_card"}, &url.Error{Op: "Get", Err: syscall.ECONNRESET}
	ofCard, ofRequest := failureOf(rules, card), failureOf(rules, request)
	*card, request.Err = CardError{value, 500, "changed"}, io.EOF
	equal(t, ofCard.Reason+ofRequest.Reason, "")
	equal(t, typeless.Replace(ofCard.ReportedReason()), "CardError: HTTP status 402, expired_card")
	equal(t, ofRequest.ReportedReason(), "url.Error: ECONNRESET")
}

// A function of the program turns the shortcut for plain errors off.
func TestTheShortcutForPlainErrorsChangesNoOutcome(t *testing.T) {
	errs := []error{errBoom, errors.New(""), errors.New("a=b"), io.EOF, io.ErrUnexpectedEOF, context.Canceled, base.ErrRejected}
	for _, texts := range knownTexts {
		for _, text := range texts {
			errs = append(errs, errors.New(text))
		}
	}
	for _, hidesTexts := range []bool{false, true} {
		short := Classifier{Settings: &base.Settings{HidesTexts: hidesTexts}}
		general := Classifier{Settings: short.Settings, IsExcluded: func(error) bool { return false }}
		for _, leaf := range errs {
			for _, err := range []error{leaf, fmt.Errorf("a: %w", leaf), fmt.Errorf(grpcPrefix+"Unavailable desc = %w", leaf)} {
				found, expected := short.Classify(background, err, EndedCall{}), general.Classify(background, err, EndedCall{})
				equal(t, fmt.Sprint(found.Facts), fmt.Sprint(expected.Facts))
				found.Facts = expected.Facts
				equal(t, found, expected)
			}
		}
	}
}
