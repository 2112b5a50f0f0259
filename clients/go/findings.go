package brama

import (
	"context"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// A tree of errors can have a cycle.
const maxInspected = 1000

// findings are the first values of each kind in a tree of errors. errors.Is and errors.As would
// allocate, or panic for a nil pointer.
type findings struct {
	text, typeName string
	// Those of a Failure.
	class      string
	retryAfter time.Duration
	status     int
	grpcClass  string
	// deadline is that of a context. timeout is any other.
	deadline, timeout, cancelled, rejection, mistake bool

	inspected int
}

// mistakes are how the errors begin that a request causes by itself, or the pool of its process.
// The libraries have no types for them.
var mistakes = []string{
	"net/http: invalid header field", "net/http: invalid trailer field", "net/http: invalid method",
	"net/http: can't write control character", "http: invalid Host header", "http: no Host in request URL",
	"http: nil Request.", "http: Request.", "http: ContentLength=", "unsupported protocol scheme",
	"http2: request body larger than specified", "http2: invalid Host header",
	"redis: connection pool timeout",
	"rpc error: code = Internal desc = header key ",
	"rpc error: code = Internal desc = there is an empty key in the header",
	"rpc error: code = Internal desc = grpc: error while marshaling",
	"rpc error: code = ResourceExhausted desc = trying to send message larger than max",
}

// grpcClasses has the class for each name that grpc-go gives a code.
var grpcClasses = map[string]string{
	"Canceled": "CANCELLED", "Unknown": "UNKNOWN", "InvalidArgument": "INVALID_ARGUMENT",
	"DeadlineExceeded": classTimeout, "NotFound": "NOT_FOUND", "AlreadyExists": "ALREADY_EXISTS",
	"PermissionDenied": "PERMISSION_DENIED", "ResourceExhausted": "RESOURCE_EXHAUSTED",
	"FailedPrecondition": "FAILED_PRECONDITION", "Aborted": "ABORTED", "OutOfRange": "OUT_OF_RANGE",
	"Unimplemented": "UNIMPLEMENTED", "Internal": "INTERNAL", "Unavailable": "UNAVAILABLE",
	"DataLoss": "DATA_LOSS", "Unauthenticated": "UNAUTHENTICATED",
}

// inspect allocates only for the methods of err, and survives their panics.
func inspect(err error) (found findings) {
	if err == nil {
		return found
	}
	found.text = textOf(err)
	found.visit(err)
	// The text also survives a wrapper that hides the status, and needs no import of grpc-go.
	if _, status, ok := strings.Cut(found.text, "rpc error: code = "); ok {
		code, description, _ := strings.Cut(status, " desc = ")
		found.grpcClass = grpcClasses[code]
		found.cancelled = found.cancelled || (code == "Canceled" && (strings.HasPrefix(description, "context canceled") ||
			strings.HasPrefix(description, "grpc: the client connection is closing")))
	}
	return found
}

// textOf is the name of the type if Error panics.
func textOf(err error) (text string) {
	defer func() {
		if recover() != nil {
			text = reflect.TypeOf(err).String()
		}
	}()
	return err.Error()
}

func (f *findings) visit(err error) {
	if err == nil || f.inspected >= maxInspected {
		return
	}
	f.inspected++
	defer func() { _ = recover() }() // A method of err has panicked. The others still count.
	switch known := err.(type) {
	case *Failure:
		if f.class == "" {
			f.class = known.Class
		}
		if f.retryAfter == 0 {
			f.retryAfter = known.RetryAfter
		}
	default:
		if f.typeName == "" {
			f.typeName = exportedName(err)
		}
	}
	matcher, canMatch := err.(interface{ Is(error) bool })
	is := func(target error) bool { return err == target || (canMatch && matcher.Is(target)) }
	f.deadline = f.deadline || is(context.DeadlineExceeded)
	f.cancelled = f.cancelled || is(context.Canceled)
	f.rejection = f.rejection || is(ErrRejected)
	if failed, ok := err.(*url.Error); ok && failed.Op == "parse" {
		f.mistake = true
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
		f.visit(wrapper.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range wrapper.Unwrap() {
			f.visit(inner)
		}
	default:
		text := f.text
		if f.inspected > 1 {
			text = err.Error()
		}
		f.mistake = f.mistake || slices.ContainsFunc(mistakes, func(start string) bool { return strings.HasPrefix(text, start) })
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
