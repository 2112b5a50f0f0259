package outcome

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	ClassTimeout = "timeout"

	MaxClassBytes = 64
	maxRetryAfter = 30 * 24 * time.Hour
)

// A Failure describes a failed call to the fleet. Few reasons are ever sent, so each keeps its
// secrets and its length until PublicReason. It is a text, because an error can change, and its
// methods must not run in another goroutine.
type Failure struct {
	Reason, Class string
	// The text of the error, if Reason lacks it. frozen can make that text later.
	private    string
	frozen     *frozenError
	RetryAfter time.Duration
	// TypeClass is the name of a type. It replaces Class if the circuit has a rule for it, and does
	// not ignore Class.
	TypeClass string
	Facts     *Facts // nil if the class says all.
}

// Text is the reason for the fleet, before PublicReason.
func (f *Failure) Text() string {
	if f.Reason == "" && f.frozen != nil {
		return f.frozen.request.Error()
	}
	return f.Reason
}

// statusClasses has the class of each HTTP status.
var statusClasses = func() (classes [600]string) {
	for status := 100; status < len(classes); status++ {
		classes[status] = strconv.Itoa(status)
	}
	return classes
}()

// derivedClass also returns the type that the class stands for. That is never a mere wrapper of a
// timeout or a status: a rule for url.Error is about its other errors.
func (f *findings) derivedClass(ctx context.Context) (class, typeClass string) {
	switch deadline, hasDeadline := ctx.Deadline(); {
	case f.timeout || f.deadline || (hasDeadline && time.Until(deadline) <= 0):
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

// StatusText is such as "HTTP 503 Service Unavailable".
func StatusText(status int) string {
	return "HTTP " + strconv.Itoa(status) + " " + http.StatusText(status)
}

// Shorten replaces the text with its first line, so that a long text can be collected.
func (f *Failure) Shorten() { f.Reason, f.private, f.frozen = firstLine(f.Text()), "", nil }
