package brama

import (
	"context"
	"errors"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

const (
	maxClassBytes  = 64
	maxReasonBytes = 1024
	// Secrets are removed from at most so much of a text.
	maxTextBytes  = 2 * maxReasonBytes
	maxRetryAfter = 30 * 24 * time.Hour
)

// A Failure is an error that says more about a failed call. It can be anywhere in the chain of the
// call's error.
type Failure struct {
	Err error
	// Class is for [Policy.Classes]. If it is empty, the client derives it from Err.
	Class string
	// RetryAfter is when the dependency wants the next call. See [Policy.HonorRetryAfter].
	RetryAfter time.Duration
}

func (f *Failure) Error() string {
	if f.Err == nil {
		return "the call has failed"
	}
	return f.Err.Error()
}

func (f *Failure) Unwrap() error { return f.Err }

// A failure describes a failed call to the fleet. Few reasons are ever sent, so each keeps its
// secrets until publicReason.
type failure struct {
	reason, class string
	retryAfter    time.Duration
}

// statusClasses has the class of each HTTP status.
var statusClasses = func() (classes [600]string) {
	for status := 100; status < len(classes); status++ {
		classes[status] = strconv.Itoa(status)
	}
	return classes
}()

// describe allocates only for the methods of err, and to shorten a very long text.
func describe(ctx context.Context, err error) failure {
	if err == nil {
		return failure{reason: "the call was not successful"}
	}
	var found findings
	found.inspect(err, 0)
	f := failure{reason: err.Error(), class: found.class, retryAfter: min(max(found.retryAfter, 0), maxRetryAfter)}
	if len(f.reason) > maxTextBytes {
		// Only the missing end of the last word could show that it is a password.
		start := f.reason[:maxTextBytes]
		f.reason = strings.Clone(start[:max(strings.LastIndexFunc(start, unicode.IsSpace), 0)])
	}
	switch deadline, hasDeadline := ctx.Deadline(); {
	case f.class != "":
		f.class = cut(f.class, maxClassBytes)
	case found.timeout || (hasDeadline && time.Until(deadline) <= 0) || errors.Is(err, context.DeadlineExceeded):
		f.class = "timeout"
	case found.status >= 100 && found.status < len(statusClasses):
		f.class = statusClasses[found.status]
	default:
		f.class = cut(found.typeName, maxClassBytes)
	}
	return f
}

// findings are the first values of each kind in a tree of errors. errors.As would allocate.
type findings struct {
	class, typeName string
	retryAfter      time.Duration
	timeout         bool
	status          int
}

func (f *findings) inspect(err error, depth int) {
	if err == nil || depth > 32 {
		return
	}
	if own, ok := err.(*Failure); ok {
		if f.class == "" {
			f.class = own.Class
		}
		if f.retryAfter == 0 {
			f.retryAfter = own.RetryAfter
		}
	} else if f.typeName == "" {
		f.typeName = exportedName(err)
	}
	if timed, ok := err.(interface{ Timeout() bool }); ok && timed.Timeout() {
		f.timeout = true
	}
	if answer, ok := err.(interface{ StatusCode() int }); ok && f.status == 0 {
		f.status = answer.StatusCode()
	} else if answer, ok := err.(interface{ HTTPStatusCode() int }); ok && f.status == 0 {
		f.status = answer.HTTPStatusCode()
	}
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		f.inspect(wrapper.Unwrap(), depth+1)
	case interface{ Unwrap() []error }:
		for _, inner := range wrapper.Unwrap() {
			f.inspect(inner, depth+1)
		}
	}
}

// exportedName is such as "net.OpError". It is "" for the types of errors.New and fmt.Errorf.
func exportedName(err error) string {
	qualified := strings.TrimPrefix(reflect.TypeOf(err).String(), "*")
	_, short, _ := strings.Cut(qualified, ".")
	if first, _ := utf8.DecodeRuneInString(short); unicode.IsUpper(first) {
		return qualified
	}
	return ""
}

func publicReason(reason string) string { return cut(withoutSecrets(reason), maxReasonBytes) }

// cut makes valid UTF-8 of at most size bytes, without control characters.
func cut(text string, size int) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
	if len(text) <= size {
		return text
	}
	for !utf8.RuneStart(text[size]) {
		size--
	}
	return text[:size]
}
