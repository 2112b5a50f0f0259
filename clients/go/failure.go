package brama

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

const (
	classTimeout = "timeout"

	maxClassBytes = 64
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
// secrets and its length until publicReason. It is a text, because an error can change, and its
// methods must not run in another goroutine.
type failure struct {
	reason, class string
	frozen        *frozenError // It takes the place of reason.
	retryAfter    time.Duration
	// The name of a type. It takes the place of class if the circuit has a rule for it, and does
	// not ignore class.
	typeClass string
	facts     *facts // nil if the class says all.
}

// text still has its secrets.
func (f *failure) text() string {
	if f.frozen != nil {
		return f.frozen.request.Error()
	}
	return f.reason
}

// statusClasses has the class of each HTTP status.
var statusClasses = func() (classes [600]string) {
	for status := 100; status < len(classes); status++ {
		classes[status] = strconv.Itoa(status)
	}
	return classes
}()

// describe allocates only for the functions of the program, and for the errors of SDKs.
func (c *Circuit) describe(ctx context.Context, err error, found *findings) failure {
	if err == nil {
		return failure{reason: "the call was not successful"}
	}
	client := c.gate.client
	f := failure{class: found.class, retryAfter: min(max(found.retryAfter, 0), maxRetryAfter)}
	if f.class == "" {
		f.class = client.choose(err, c.classify, client.config.Classify)
	}
	if f.class == "" {
		f.class, f.typeClass = found.derivedClass(ctx)
		if !client.config.Standalone {
			f.facts = factsOf(err, found, f.class, client.config.Reasons, c.gate.load.isCounted())
		}
	}
	if f.class != "" {
		f.class = cut(f.class, maxClassBytes)
	}
	switch f.reason = client.choose(err, c.reason, client.config.Reason); {
	case f.reason != "":
	case client.config.Reasons == ReasonsType:
		f.reason = cmp.Or(found.typeName, f.class, "error")
	case found.hasBody:
		// The errors of many SDKs have the body of the response in their text.
		f.reason = (&StatusError{found.response}).Error()
		if found.responseType != "" && found.responseType != "brama.StatusError" {
			f.reason = found.responseType + ": " + f.reason
		}
	default:
		f.reason, f.frozen = found.text, found.frozen
	}
	return f
}

// choose is the first text that a function of the program returns, or "".
func (c *Client) choose(err error, ofCircuit, ofClient func(error) string) (text string) {
	if ofCircuit == nil && ofClient == nil {
		return ""
	}
	defer c.logPanic()
	if ofCircuit != nil {
		text = ofCircuit(err)
	}
	if text == "" && ofClient != nil {
		text = ofClient(err)
	}
	return text
}

// derivedClass also returns the type that the class stands for. That is never a mere wrapper of a
// timeout or a status: a rule for url.Error is about its other errors.
func (f *findings) derivedClass(ctx context.Context) (class, typeClass string) {
	switch deadline, hasDeadline := ctx.Deadline(); {
	case f.timeout || f.deadline || (hasDeadline && time.Until(deadline) <= 0):
		if strings.Contains(f.typeName, "Timeout") {
			return classTimeout, f.typeName
		}
		return classTimeout, ""
	case isStatus(f.status):
		return statusClasses[f.status], f.responseType
	case f.grpcClass != "":
		return f.grpcClass, f.typeName
	}
	return f.typeName, ""
}

// withoutControls also makes valid UTF-8.
func withoutControls(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}

// cut makes valid UTF-8 of at most size bytes, without control characters.
func cut(text string, size int) string {
	for index := range len(text) {
		if text[index] < ' ' || text[index] > '~' {
			text = withoutControls(text)
			break
		}
	}
	if len(text) <= size {
		return text
	}
	for !utf8.RuneStart(text[size]) {
		size--
	}
	return text[:size]
}
