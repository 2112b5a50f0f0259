package brama

import (
	"context"
	"net/http"
	"sync"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file makes one call of a redirect and of the request that follows it to the same circuit.
// See "Responses" in docs/internals/protocol.md.

// A client that follows a redirect does so within this time.
const followTime = time.Second

// redirects says whether the redirects of one circuit are followed. Until then, they are successes.
type redirects struct {
	mu          sync.Mutex
	areFollowed bool
	// The first redirect since the last one that was followed, or 0.
	waitingSince base.Instant
}

// A redirect travels in the context of Response.Request to the request that follows it.
type redirect struct {
	gate *admission.Gate
	// The admission that the next request takes over, or nil.
	ticket *admission.Ticket
}

type redirectKey struct{}

// noteRedirect ends the call without an outcome if the response is a redirect that will be followed.
func (c *Call) noteRedirect(request *http.Request, response *http.Response) {
	if status := response.StatusCode; status/100 != 3 || status == http.StatusNotModified || response.Header.Get("Location") == "" {
		return
	}
	r, now, passed := &c.circuit.shared.redirects, base.Now(), redirect{gate: c.circuit.gate}
	r.mu.Lock()
	if r.waitingSince == 0 {
		r.waitingSince = now
	}
	r.areFollowed = r.areFollowed && now.Since(r.waitingSince) < followTime
	isFollowed := r.areFollowed
	r.mu.Unlock()
	if isFollowed {
		// A permit is good for one outcome, so the request after a probe needs its own.
		if !c.ticket.IsProbe() {
			passed.ticket = new(c.ticket)
		}
		c.end(&outcome.Outcome{Kind: outcome.Ignored, IsUnrun: passed.ticket == nil})
	}
	response.Request = request.WithContext(context.WithValue(request.Context(), redirectKey{}, passed))
}

// allowRequest is Allow. A request that follows a redirect takes over its admission.
func (c *Circuit) allowRequest(request *http.Request) (call Call, err error) {
	c = c.current()
	ctx, passed := request.Context(), redirect{}
	if request.Response != nil && request.Response.Request != nil {
		passed, _ = request.Response.Request.Context().Value(redirectKey{}).(redirect)
	}
	if r := &c.shared.redirects; passed.gate == c.gate {
		r.mu.Lock()
		r.areFollowed, r.waitingSince = true, 0
		r.mu.Unlock()
	}
	if passed.gate != c.gate || passed.ticket == nil {
		err = c.allow(ctx, &call, c.limits)
		return call, err
	}
	c.gate.AdmitAfter(ctx, &call.ticket, passed.ticket, c.limits.first())
	call.start(ctx, c, c.limits)
	return call, nil
}
