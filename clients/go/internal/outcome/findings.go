package outcome

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode"
	"unicode/utf8"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file inspects the error of a call in one pass, to find what decides its outcome and class: a
// timeout, a cancellation, a status, or a mistake of the caller.

const (
	// A tree of errors can have a cycle.
	maxInspected = 1000

	grpcPrefix = "rpc error: code = "
	// A status of gRPC that a wrapper hides is found if it begins in so much of the text.
	maxWrapperBytes = 256
)

// findings are the first values of each kind in a tree of errors. errors.Is and errors.As would
// allocate, or panic for a nil pointer.
type findings struct {
	text, typeName string
	// If frozen is set, it has the text.
	frozen *frozenError
	// What a brama.Failure states.
	reason     string
	class      string
	retryAfter time.Duration
	// status comes from a method of an error, and is a class. response can also come from a field.
	status, response int
	// The type of the error that has the response.
	responseType string
	grpcClass    string
	// The circuit of a RejectedError.
	rejectedBy base.Name
	// deadline means the deadline of a context, and timeout means any other time limit.
	deadline, timeout, cancelled, rejection, mistake bool
	// The wait for a connection of a pool has timed out. A dependency that hangs causes that, too.
	poolTimeout bool
	// The text can have the body of a response.
	hasBody bool
	// The response that a Transport counts as a failure.
	ofTransport *http.Response
	// What the search for the facts has found for the reason. deciding is nil until that has run.
	refusals refusals
	deciding *statement

	inspected int
}

const redisPoolTimeout = "redis: connection pool timeout"

// mistakes are how the errors begin that a request causes by itself, and the refusals of a pool, a
// limiter or a breaker of its process. The libraries have no types for them. The list lacks
// gobreaker's "too many requests", because programs give that text to a response with 429.
var mistakes = []string{
	"net/http: invalid header field", "net/http: invalid trailer field", "net/http: invalid method",
	"net/http: can't write control character", "http: invalid Host header", "http: no Host in request URL",
	"http: nil Request.", "http: Request.", "http: ContentLength=", "unsupported protocol scheme",
	// HTTP/2 refuses to encode these requests.
	"http2: request body larger than specified", "request header list larger than peer's", "invalid Host header",
	"invalid :protocol header", "invalid request :path", "invalid HTTP header ", "invalid HTTP trailer ",
	"invalid Upgrade request header", "invalid Transfer-Encoding request header", "invalid Connection request header",
	"invalid Trailer key", "Request.URL is nil",
	"redis: connection pool exhausted", "redigo: connection pool exhausted", "rate: Wait(n=", "bulkhead full",
	"circuit breaker is open", "circuit breaker open", "hystrix: circuit open", "hystrix: max concurrency",
	"rpc error: code = Internal desc = header key ",
	"rpc error: code = Internal desc = there is an empty key in the header",
	"rpc error: code = Internal desc = grpc: error while marshaling",
	"rpc error: code = ResourceExhausted desc = trying to send message larger than max",
}

// knownTexts has the start of each text that can give an error a meaning, by its first byte.
var knownTexts = func() (byInitial [256][]string) {
	others := []string{
		redisPoolTimeout, grpcPrefix, context.Canceled.Error(), base.ErrRejected.Error(), io.EOF.Error(), io.ErrUnexpectedEOF.Error(),
	}
	for _, text := range slices.Concat(others, mistakes, slices.Collect(maps.Keys(sentinels)), slices.Collect(maps.Keys(failureSentinels))) {
		byInitial[text[0]] = append(byInitial[text[0]], text)
	}
	return byInitial
}()

// canBeKnown spares most texts all look-ups.
func canBeKnown(text string) bool {
	return text != "" && slices.ContainsFunc(knownTexts[text[0]], func(start string) bool { return strings.HasPrefix(text, start) })
}

// isMereText reports whether the error comes from errors.New or fmt.Errorf, and says nothing that
// the client understands.
func isMereText(err error) bool {
	leaf := err
	for reflect.TypeOf(leaf) != plainType {
		if reflect.TypeOf(leaf) != wrapperType {
			return false
		}
		leaf = errors.Unwrap(leaf)
	}
	return !canBeKnown(leaf.Error()) && indexOfStatus(err.Error()) < 0
}

// The types of errors.New and fmt.Errorf have no name, and say nothing but their texts.
var plainType, wrapperType = reflect.TypeOf(errors.New("")), reflect.TypeOf(fmt.Errorf("%w", base.ErrRejected))

// A sentence is an error of fmt.Errorf with several %w.
var sentenceType = reflect.TypeOf(fmt.Errorf("%w: %w", base.ErrRejected, base.ErrRejected))

// grpcClasses has the class for each name that grpc-go gives a code.
var grpcClasses = map[string]string{
	"Canceled": "CANCELLED", "Unknown": "UNKNOWN", "InvalidArgument": "INVALID_ARGUMENT",
	"DeadlineExceeded": ClassTimeout, "NotFound": "NOT_FOUND", "AlreadyExists": "ALREADY_EXISTS",
	"PermissionDenied": "PERMISSION_DENIED", "ResourceExhausted": "RESOURCE_EXHAUSTED",
	"FailedPrecondition": "FAILED_PRECONDITION", "Aborted": "ABORTED", "OutOfRange": "OUT_OF_RANGE",
	"Unimplemented": "UNIMPLEMENTED", "Internal": "INTERNAL", "Unavailable": "UNAVAILABLE",
	"DataLoss": "DATA_LOSS", "Unauthenticated": "UNAUTHENTICATED",
}

// inspect fills empty findings. It allocates only for the methods of err or for a frozenError, and
// survives their panics.
func (f *findings) inspect(err error) {
	if err == nil {
		return
	}
	if frozen, leaf := freeze(err); frozen != nil {
		f.frozen, f.typeName, f.mistake = frozen, "url.Error", frozen.request.Op == "parse"
		if number, ok := leaf.(syscall.Errno); ok {
			f.timeout = number.Timeout()
		} else {
			f.visit(leaf)
		}
		return
	}
	f.text = textOf(err)
	f.visit(err)
	// The text also survives a wrapper that hides the status.
	if start := indexOfStatus(f.text); start >= 0 && f.grpcClass == "" {
		f.readStatus(f.text[start:])
	}
}

// indexOfStatus first looks for the rare byte of grpcPrefix, which is much faster than the search.
func indexOfStatus(text string) int {
	if text = text[:min(len(text), maxWrapperBytes)]; strings.IndexByte(text, '=') < 0 {
		return -1
	}
	return strings.Index(text, grpcPrefix)
}

func inspect(err error) (found findings) {
	found.inspect(err)
	return found
}

// IsMistake reports whether the request itself or its process has caused the error.
func IsMistake(err error) bool { return inspect(err).mistake }

// IsTimeout reports whether the tree of the error has a timeout or a passed deadline.
func IsTimeout(err error) bool {
	found := inspect(err)
	return found.timeout || found.deadline
}

// readStatus takes the text of a status, so it needs no import of grpc-go.
func (f *findings) readStatus(text string) {
	code, description, _ := strings.Cut(text[len(grpcPrefix):min(len(text), maxWrapperBytes)], " desc = ")
	f.grpcClass = grpcClasses[code]
	f.cancelled = f.cancelled || (code == "Canceled" && (strings.HasPrefix(description, "context canceled") ||
		strings.HasPrefix(description, "grpc: the client connection is closing")))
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
	switch reflect.TypeOf(err) {
	case plainType:
		f.cancelled = f.cancelled || err == context.Canceled
		f.rejection = f.rejection || err == base.ErrRejected
		f.readLeaf(err.Error())
	case wrapperType:
		f.visit(errors.Unwrap(err))
	default:
		f.visitForeign(err)
	}
}

func (f *findings) visitForeign(err error) {
	defer func() { _ = recover() }() // A method of err has panicked. The others still count.
	shape := shapeOf(reflect.TypeOf(err))
	switch reflect.TypeOf(err) {
	case publicErrors.Failure:
		reason, class, retryAfter := publicErrors.ReadFailure(err)
		f.reason, f.class, f.retryAfter = cmp.Or(f.reason, reason), cmp.Or(f.class, class), cmp.Or(f.retryAfter, retryAfter)
	case publicErrors.Rejection:
		f.rejectedBy = publicErrors.ReadRejection(err)
		f.rejection = true
	default:
		f.typeName = cmp.Or(f.typeName, shape.exportedName)
	}
	matcher, canMatch := err.(interface{ Is(error) bool })
	is := func(target error) bool { return err == target || (canMatch && matcher.Is(target)) }
	f.deadline = f.deadline || is(context.DeadlineExceeded)
	f.cancelled = f.cancelled || is(context.Canceled)
	f.rejection = f.rejection || is(base.ErrRejected)
	if failed, ok := err.(*url.Error); ok && failed.Op == "parse" {
		f.mistake = true
	}
	if timed, ok := err.(interface{ Timeout() bool }); ok && timed.Timeout() {
		f.timeout = true
	}
	status := 0
	if answer, ok := err.(interface{ StatusCode() int }); ok {
		status = answer.StatusCode()
	} else if answer, ok := err.(interface{ HTTPStatusCode() int }); ok {
		status = answer.HTTPStatusCode()
	}
	f.status = cmp.Or(f.status, status)
	if field := fieldAt(err, shape.statusPath); status == 0 && field.CanInt() {
		status = int(field.Int())
	}
	if isStatus(status) {
		if f.response == 0 {
			f.response, f.responseType = status, shape.exportedName
		}
		f.hasBody = f.hasBody || !wrapsNetworkError(err)
		f.rejection = f.rejection || (status == http.StatusServiceUnavailable && IsRejectionByProxy(shape.responseIn(err)))
	}
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		f.visit(wrapper.Unwrap())
	case interface{ Unwrap() []error }:
		f.visitGroup(wrapper.Unwrap(), reflect.TypeOf(err) == sentenceType)
	default:
		text := f.text
		if f.inspected > 1 || f.frozen != nil {
			text = err.Error()
		}
		f.readLeaf(text)
	}
}

// visitGroup lets a mistake excuse no other error of its group. But in a sentence, an error that
// does not involve the dependency is only the program's label for the mistake.
func (f *findings) visitGroup(members []error, isSentence bool) {
	before, others := f.mistake, make([]error, 0, 4)
	for _, inner := range members {
		f.mistake = false
		if f.visit(inner); !f.mistake {
			others = append(others, inner)
		}
	}
	areLabels := func() bool { return isSentence && !f.poolTimeout && !slices.ContainsFunc(others, involvesDependency) }
	f.mistake = before || (len(others) < len(members) && (len(others) == 0 || areLabels()))
}

// wrapsNetworkError reports whether an error with a status stands for a request without a response.
func wrapsNetworkError(err error) bool {
	defer func() { _ = recover() }()
	for range maxInspected {
		if err = errors.Unwrap(err); err == nil {
			break
		} else if _, ok := err.(*net.OpError); ok || err == context.DeadlineExceeded {
			return true
		}
	}
	return false
}

// statusPath leads to the field in which the errors of most SDKs have their HTTP status, or is nil.
func statusPath(t reflect.Type) []int {
	_, hasBody := t.FieldByName("Body")
	for _, field := range reflect.VisibleFields(t) {
		if field.Type == reflect.TypeFor[*http.Response]() {
			status, _ := field.Type.Elem().FieldByName("StatusCode")
			return append(field.Index, status.Index...)
		} else if field.Name == "StatusCode" || field.Name == "HTTPStatusCode" || (field.Name == "Code" && hasBody) {
			return field.Index
		}
	}
	return nil
}

func isStatus(status int) bool { return status >= 100 && status < len(statusClasses) }

// readLeaf takes the text of an error that wraps no other.
func (f *findings) readLeaf(text string) {
	if !canBeKnown(text) {
		return
	}
	f.mistake = f.mistake || slices.ContainsFunc(mistakes, func(start string) bool { return strings.HasPrefix(text, start) })
	f.poolTimeout = f.poolTimeout || strings.HasPrefix(text, redisPoolTimeout)
	if f.grpcClass == "" && strings.HasPrefix(text, grpcPrefix) {
		f.readStatus(text)
	}
}

// exportedName is such as "net.OpError". It is "" for the types of errors.New and fmt.Errorf.
func exportedName(t reflect.Type) string {
	qualified := strings.TrimPrefix(t.String(), "*")
	_, short, _ := strings.Cut(qualified, ".")
	if first, _ := utf8.DecodeRuneInString(short); unicode.IsUpper(first) {
		return qualified
	}
	return ""
}
