package brama

import (
	"net/http"
	"reflect"
	"strconv"

	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file judges the responses that a Transport gets, and those that guarded work returns.

// endWithResult ends a call whose work has returned no error, and a value that can hide one.
func (c *Call) endWithResult(result any) {
	circuit := c.circuit
	response, isUnrun := circuit.client.unseen.Check(circuit.gate.Name(), &circuit.shared.results, result)
	if isUnrun {
		c.end(&outcome.Outcome{Kind: outcome.Ignored, IsUnrun: true})
	} else if response != nil {
		// A library that wraps the response has mostly read its body. One in memory cannot fail.
		hasBody := result == any(response) && reflect.TypeOf(response.Body) != memoryBody && c.expectBody(response)
		if c.judge(response, nil); hasBody {
			c.followBody(response)
		}
	}
	c.Done(nil)
}

// judge ends the call if the response is a failure. isFailure is the program's rule, or nil.
func (c *Call) judge(response *http.Response, isFailure func(*http.Response) bool) {
	status, g, rules := response.StatusCode, c.circuit.gate, &c.circuit.classifier
	var failed bool
	if isFailure != nil {
		failed = isFailure(response)
	} else {
		failed = status == http.StatusTooManyRequests || status >= 500
	}
	switch {
	case outcome.IsRejectionByProxy(response):
		c.end(&outcome.Outcome{Kind: outcome.Ignored})
	case failed:
		o := rules.Classify(c.ctx, &Failure{Err: &StatusError{status}, RetryAfter: outcome.RetryAfter(response.Header)}, c.asEnded(response))
		if o.IsClientError(false) {
			o.Facts = nil // They would spare what the program's own rule has made a failure.
		}
		c.end(&o)
	case isFailure != nil || status < 400:
	case (outcome.IsQuotaRefusal(response) && g.ReportsLoad()) || g.CountsClass(strconv.Itoa(status)):
		// Only the facts have the time to retry, so that HonorRetryAfter does not act on it.
		c.end(new(rules.Classify(c.ctx, &Failure{Err: &StatusError{status}}, c.asEnded(response))))
	default:
		c.ticket.ClientError = status
	}
}
