package outcome

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// This file describes a failed call: its class, by which a policy counts it, and its reason, which
// people read. See "Reasons" in docs/internals/protocol.md.

const (
	ClassTimeout = "timeout"

	MaxClassBytes = 64
	maxRetryAfter = 30 * 24 * time.Hour
)

// A Failure is what the client keeps of a failed call. It holds no reference to the call's error,
// because the program may change that, and its methods must not run in another goroutine.
//
// Its texts may still contain secrets. Removing them is expensive and few texts are ever read, so
// whoever shows or sends one passes it through PublicReason first.
type Failure struct {
	// Reason is what the fleet is told: the program's own words, or by default the error's type.
	// It is empty if lazyReason has it, or if the program has opted to send the error's message.
	Reason     string
	lazyReason lazyReason
	// The error's own message, for the log of this process. It is empty if the program has stated
	// a reason.
	message errorMessage

	Class string
	// TypeClass is the name of a type. It replaces Class if the circuit has a rule for it, and does
	// not ignore Class.
	TypeClass  string
	RetryAfter time.Duration
	Facts      *Facts // nil if the class says all.
}

// ReportedReason is the text that goes to the fleet, before PublicReason has cleaned it.
func (f *Failure) ReportedReason() string {
	if f.Reason != "" {
		return f.Reason
	} else if f.lazyReason != nil {
		return f.lazyReason.reason()
	}
	return f.message.String()
}

// Shorten keeps only the first line of the reported reason, so that long texts can be collected.
func (f *Failure) Shorten() {
	f.Reason, f.lazyReason, f.message = firstLine(f.ReportedReason()), nil, errorMessage{}
}

// An errorMessage is the result of an error's Error method. The errors of net/http are expensive to
// format, so for those it holds a frozen copy in place of the text, and formats that on demand.
type errorMessage struct {
	text   string
	frozen *frozenError
	// A status replaces the text of an error with a response's body. text is then its type, or "".
	status int
}

func (m errorMessage) String() string {
	if m.frozen != nil {
		return m.frozen.request.Error()
	} else if m.status != 0 {
		return strings.TrimPrefix(m.text+": "+StatusText(m.status), ": ")
	}
	return m.text
}

// statusClasses has the class of each HTTP status.
var statusClasses = func() (classes [600]string) {
	for status := 100; status < len(classes); status++ {
		classes[status] = strconv.Itoa(status)
	}
	return classes
}()

// derivedClass is the class of a failure for which the program has chosen none. If that is a
// timeout or a status, typeClass names the error's type, for which a policy can also have a rule.
// A mere wrapper never becomes the typeClass, because a rule for url.Error is meant for its other
// errors.
func (f *findings) derivedClass(ctx context.Context) (class, typeClass string) {
	switch {
	case f.timeout || f.deadline || HasExpired(ctx):
		if strings.Contains(f.typeName, "Timeout") {
			return ClassTimeout, f.typeName
		}
		return ClassTimeout, ""
	case isStatus(f.status):
		return statusClasses[f.status], f.responseType
	case f.grpcClass != "":
		return f.grpcClass, f.typeName
	}
	return f.typeName, ""
}

// HasExpired reports whether the deadline of ctx has passed, even if its timer has not fired yet.
func HasExpired(ctx context.Context) bool {
	deadline, hasDeadline := ctx.Deadline()
	return hasDeadline && time.Until(deadline) <= 0
}

// StatusText is such as "HTTP 503 Service Unavailable".
func StatusText(status int) string {
	return "HTTP " + strconv.Itoa(status) + " " + http.StatusText(status)
}
