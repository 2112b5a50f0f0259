package outcome

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// A Classifier applies the rules of the program to the error of a call: "Errors that are ignored"
// in docs/internals/protocol.md. It never changes. Each of its functions can be nil.
type Classifier struct {
	Settings *base.Settings
	Log      *base.Log
	// Circuit tells a rejection by the call's own circuit from that of another.
	Circuit                  base.Name
	IsSuccessful, IsExcluded func(error) bool
	Class, Reason            Choice
	// A call that its caller cancels after DropLimit is a timeout. Below 0, no call is. With 0,
	// cancellations only throttle the process.
	DropLimit time.Duration
}

// A Choice has the functions of the program that choose a text. That of the circuit goes first.
type Choice struct{ OfCircuit, OfClient func(error) string }

func (c Choice) isSet() bool { return c.OfCircuit != nil || c.OfClient != nil }

// An EndedCall is what a classifier needs to know about a call beside its error.
type EndedCall struct {
	AdmittedAt base.Instant
	// SawSuccess says that another call has succeeded since AdmittedAt. Then the connections of a
	// pool are held by calls that get answers.
	SawSuccess bool
	// ReportsLoad says that the view has report.load.
	ReportsLoad bool
	// Response is the response of a brama.Transport for which the error stands, or nil.
	Response *http.Response
}

// Classify follows the list of rules at brama.Call.Done. ctx is the context of the call.
func (c *Classifier) Classify(ctx context.Context, err error, call EndedCall) (o Outcome) {
	// Most errors are only a text, to which none of the rules applies.
	if !c.hasFunctions() && isMereText(err) && ctx.Err() == nil && !HasExpired(ctx) {
		if o.Kind, o.message.text = Failed, err.Error(); c.Settings.HidesTexts {
			o.Reason = plainReason
		}
		return o
	}
	found := findings{ofTransport: call.Response}
	found.inspect(err)
	switch {
	case err != nil && !found.deadline && (IsCancelled(ctx) || (found.cancelled && ctx.Err() == nil)):
		if limit := c.DropLimit; limit > 0 && base.Now().Since(call.AdmittedAt) >= limit {
			o = c.TimedOut("cancelled after at least", limit)
			o.Cancelled = true
			return o
		}
		return Outcome{Kind: Ignored, Cancelled: true, IsAbandoned: c.DropLimit == 0}
	case found.rejection:
		return Outcome{Kind: Ignored, RejectedInside: found.rejectedBy == c.Circuit}
	case c.IsExcluded != nil && c.IsExcluded(err):
		return Outcome{Kind: Ignored}
	case c.IsSuccessful == nil && err == nil, c.IsSuccessful != nil && c.IsSuccessful(err):
		return Outcome{Kind: Succeeded}
	case (found.mistake || (found.poolTimeout && call.SawSuccess)) && found.class == "" && found.response == 0:
		return Outcome{Kind: Ignored}
	}
	return Outcome{Kind: Failed, Failure: c.describe(ctx, err, &found, call.ReportsLoad)}
}

func (c *Classifier) hasFunctions() bool {
	return c.IsExcluded != nil || c.IsSuccessful != nil || c.Class.isSet() || c.Reason.isSet()
}

// TimedOut is the outcome of a call that has passed a limit of the client.
func (c *Classifier) TimedOut(how string, limit time.Duration) Outcome {
	return Outcome{Kind: Failed, Reason: fmt.Sprint(how, " ", limit), Class: ClassTimeout}
}

// describe allocates only for the functions of the program, and for errors with a type.
func (c *Classifier) describe(ctx context.Context, err error, found *findings, reportsLoad bool) Failure {
	if err == nil {
		return Failure{Reason: "the call was not successful"}
	}
	f := Failure{Class: found.class, RetryAfter: min(max(found.retryAfter, 0), maxRetryAfter)}
	if f.Class == "" {
		f.Class = c.choose(err, c.Class)
	}
	if f.Class == "" {
		f.Class, f.TypeClass = found.derivedClass(ctx)
		f.Facts = factsOf(err, found, f.Class, reportsLoad)
	}
	if f.Class != "" {
		f.Class = base.Cut(f.Class, MaxClassBytes)
	}
	if f.Reason = found.reason; f.Reason == "" {
		f.Reason = c.choose(err, c.Reason)
	}
	if f.Reason != "" {
		return f
	}
	if c.Settings.HidesTexts {
		f.Reason, f.lazyReason = found.typeReason(err, f.Class)
	}
	f.message = found.message(err)
	return f
}

// message is the error's message without the bodies of responses and the values of queries.
func (f *findings) message(err error) errorMessage {
	switch {
	case f.hasBody && (f.responseType == "" || f.responseType == statusErrorName):
		return errorMessage{status: f.response}
	case f.hasBody:
		// The errors of many SDKs have the body of the response in their text.
		return errorMessage{text: f.responseType, status: f.response}
	case f.frozen != nil:
		return errorMessage{frozen: f.frozen}
	}
	return errorMessage{text: cmp.Or(f.textWithoutValues(err), f.text)}
}

// choose is the first text that a function of the program returns, or "".
func (c *Classifier) choose(err error, among Choice) (text string) {
	if !among.isSet() {
		return ""
	}
	defer c.Log.LogPanic()
	if among.OfCircuit != nil {
		text = among.OfCircuit(err)
	}
	if text == "" && among.OfClient != nil {
		text = among.OfClient(err)
	}
	return text
}

// IsCancelled reports whether ctx has ended, and not by a deadline. The error of a call does not
// always tell: libraries such as gRPC have an error of their own for a cancellation.
func IsCancelled(ctx context.Context) bool {
	err := ctx.Err()
	return err != nil && !errors.Is(err, context.DeadlineExceeded) && !inspect(context.Cause(ctx)).deadline
}
