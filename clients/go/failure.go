package brama

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	classTimeout = "timeout"

	maxClassBytes = 64
	maxRetryAfter = 30 * 24 * time.Hour
)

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

// statusText is such as "HTTP 503 Service Unavailable".
func statusText(status int) string {
	return "HTTP " + strconv.Itoa(status) + " " + http.StatusText(status)
}

// shorten replaces the text with its first line, so that a long text can be collected.
func (f *failure) shorten() { f.reason, f.frozen = firstLine(f.text()), nil }
