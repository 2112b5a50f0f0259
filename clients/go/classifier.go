package brama

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// A classifier applies the rules of the program to the error of a call: "Errors that are ignored"
// in docs/internals/protocol.md. It never changes. Each of its functions can be nil.
type classifier struct {
	Settings *clientSettings
	Log      *clientLog
	// Circuit tells a rejection by the call's own circuit from that of another.
	Circuit                  name
	IsSuccessful, IsExcluded func(error) bool
	Class, Reason            choice
	// A call that its caller cancels after DropLimit is a timeout. Up to 0, no call is.
	DropLimit time.Duration
}

// A choice has the functions of the program that choose a text. That of the circuit goes first.
type choice struct{ OfCircuit, OfClient func(error) string }

// An endedCall is what a classifier needs to know about a call beside its error.
type endedCall struct {
	AdmittedAt instant
	// SawSuccess says that another call has succeeded since AdmittedAt. Then the connections of a
	// pool are held by calls that get answers.
	SawSuccess bool
	// ReportsLoad says that the view has report.load.
	ReportsLoad bool
	// Response is the response of a brama.Transport for which the error stands, or nil.
	Response *http.Response
}

// classify follows the list of rules at brama.Call.Done. ctx is the context of the call.
func (c *classifier) classify(ctx context.Context, err error, call endedCall) outcome {
	found := findings{ofTransport: call.Response}
	found.inspect(err)
	switch {
	case err != nil && !found.deadline && (isCancelled(ctx) || (found.cancelled && ctx.Err() == nil)):
		if limit := c.DropLimit; limit > 0 && clock().since(call.AdmittedAt) >= limit {
			o := c.timedOut("cancelled after at least", limit)
			o.cancelled = true
			return o
		}
		return outcome{kind: ignored, cancelled: true}
	case found.rejection:
		return outcome{kind: ignored, rejectedInside: found.rejectedBy == c.Circuit}
	case c.IsExcluded != nil && c.IsExcluded(err):
		return outcome{kind: ignored}
	case c.IsSuccessful == nil && err == nil, c.IsSuccessful != nil && c.IsSuccessful(err):
		return outcome{kind: succeeded}
	case (found.mistake || (found.poolTimeout && call.SawSuccess)) && found.class == "" && found.response == 0:
		return outcome{kind: ignored}
	}
	return outcome{kind: failed, failure: c.describe(ctx, err, &found, call.ReportsLoad)}
}

// timedOut is the outcome of a call that has passed a limit of the client.
func (c *classifier) timedOut(how string, limit time.Duration) outcome {
	f := failure{reason: fmt.Sprint(how, " ", limit), class: classTimeout}
	if c.Settings.HidesTexts {
		f.reason = classTimeout
	}
	return outcome{kind: failed, failure: f}
}

// describe allocates only for the functions of the program, and for the errors of SDKs.
func (c *classifier) describe(ctx context.Context, err error, found *findings, reportsLoad bool) failure {
	if err == nil {
		return failure{reason: "the call was not successful"}
	}
	f := failure{class: found.class, retryAfter: min(max(found.retryAfter, 0), maxRetryAfter)}
	if f.class == "" {
		f.class = c.choose(err, c.Class)
	}
	if f.class == "" {
		f.class, f.typeClass = found.derivedClass(ctx)
		if !c.Settings.Standalone {
			f.facts = factsOf(err, found, f.class, c.Settings.HidesTexts, reportsLoad)
		}
	}
	if f.class != "" {
		f.class = cut(f.class, maxClassBytes)
	}
	switch f.reason = c.choose(err, c.Reason); {
	case f.reason != "":
	case c.Settings.HidesTexts:
		f.reason = cmp.Or(found.typeName, f.class, "error")
	case found.hasBody:
		// The errors of many SDKs have the body of the response in their text.
		f.reason = statusText(found.response)
		if found.responseType != "" && found.responseType != "brama.StatusError" {
			f.reason = found.responseType + ": " + f.reason
		}
	default:
		f.reason, f.frozen = found.text, found.frozen
	}
	return f
}

// choose is the first text that a function of the program returns, or "".
func (c *classifier) choose(err error, among choice) (text string) {
	if among.OfCircuit == nil && among.OfClient == nil {
		return ""
	}
	defer c.Log.logPanic()
	if among.OfCircuit != nil {
		text = among.OfCircuit(err)
	}
	if text == "" && among.OfClient != nil {
		text = among.OfClient(err)
	}
	return text
}

// isCancelled reports whether ctx has ended, and not by a deadline. The error of a call does not
// always tell: libraries such as gRPC have an error of their own for a cancellation.
func isCancelled(ctx context.Context) bool {
	err := ctx.Err()
	return err != nil && !errors.Is(err, context.DeadlineExceeded) && !inspect(context.Cause(ctx)).deadline
}
