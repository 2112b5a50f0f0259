package admission

import (
	"cmp"
	"math"
	"strings"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file turns a node's message about a circuit into the form by which calls are decided. See
// "Gates and views" in docs/internals/protocol.md.

// The generation of calls that are admitted without a view. The node takes its current one.
const noGeneration = -1

// A view is what a node has said about a circuit, with points in time in place of durations.
type view struct {
	tag        string
	revision   uint64
	admit      string
	state      base.State
	generation int64
	// Why calls are rejected, which is mostly the last failure, and when the open period ends.
	reason  string
	retryAt base.Instant
	// When the mode ends, or 0 without a mode.
	modeUntil base.Instant
	// When the ramp ends, how long it is in all, and the least share of calls that it admits.
	rampUntil base.Instant
	rampTotal time.Duration
	rampMin   float64
	shedding  *base.Shedding
	// The reason and the time to retry for a call that shedding or the limit rejects.
	rejection base.ViewRejection
	limit     *base.ViewLimit
	// This number of failures in a row begins a hold. With 0, there are no holds.
	holdAfter int
	// A call that runs for longer than this counts as slow. With 0, no call is slow.
	slow time.Duration

	classes map[string]base.ClassRule
	offline OfflineRules
	// Only for a missing circuit: offline without the declared policy.
	defaults OfflineRules
}

// OfflineRules open an offline breaker for the time Open: after Failures in a row, or at the Rate
// among at least MinCalls of the last Window. A Failures or Rate of 0 turns that rule off.
type OfflineRules struct {
	Failures, MinCalls int
	Rate               float64
	Window, Open       time.Duration
}

var builtInRules = OfflineRules{Failures: 5, MinCalls: 20, Window: 10 * time.Second, Open: time.Minute}

// newView converts a message that has arrived now. A missing circuit gets the rules of own.
func newView(message *base.CircuitView, own *Registration, now base.Instant) view {
	rules := builtInRules
	if sent := message.Offline; sent != nil {
		rules = OfflineRules{
			Failures: toInt(sent.Failures), MinCalls: toInt(sent.MinCalls), Rate: sent.Rate,
			Window: sent.Window.Duration(), Open: sent.Open.OrForever(),
		}
	}
	switch message.Admit {
	case base.AdmitAll, base.AdmitNone, base.AdmitAsk:
	default:
		return view{
			revision: message.Revision, admit: base.AdmitMissing, state: base.StateClosed, generation: noGeneration,
			classes: own.Classes, offline: own.OfflineRules(rules), defaults: rules,
		}
	}
	ramp := message.Ramp
	v := view{
		tag: message.Tag, revision: message.Revision, admit: message.Admit, state: message.State,
		generation: message.Generation, reason: message.Reason, retryAt: now.Add(message.RetryAfter.OrForever()),
		rampTotal: ramp.Total.Duration(), rampMin: ramp.Min,
		holdAfter: toInt(message.HoldAfter), slow: message.Slow.Duration(), classes: message.Classes, offline: rules,
	}
	// A view with shedding also has an endless ramp, which this client does not need.
	if v.admit == base.AdmitAll && message.Shedding != nil {
		v.shedding, v.limit, v.rejection = message.Shedding, message.Limit, message.Rejection
		v.rejection.RetryAfter = cmp.Or(message.Rejection.RetryAfter, base.Millis(retrySoon.Milliseconds()))
		v.rejection.Reason = cmp.Or(message.Rejection.Reason, message.Shedding.Reason)
	} else if ramp.Elapsed < ramp.Total {
		v.rampUntil = now.Add((ramp.Total - ramp.Elapsed).Duration())
	}
	if message.Mode != nil {
		v.modeUntil = now.Add(message.Mode.Remaining.OrForever())
	}
	return v
}

// missing reports whether the cluster lacks the circuit, or no view but a heard one has arrived.
func (v *view) missing() bool { return v.generation == noGeneration }

// ruleOf is the key of a class's rule: the class, its range such as "5xx", or "" for neither.
func (v *view) ruleOf(class string) string {
	if class == "" {
		return ""
	} else if _, hasRule := v.classes[class]; hasRule {
		return class
	}
	if len(class) != 3 || strings.Trim(class, "0123456789") != "" {
		return ""
	}
	for _, statuses := range [...]string{"4xx", "5xx"} {
		if _, hasRule := v.classes[statuses]; hasRule && class[0] == statuses[0] {
			return statuses
		}
	}
	return ""
}

// hasOwnRule reports whether a user has set a rule for the class or its range.
func (v *view) hasOwnRule(class string) bool {
	rule, exists := v.classes[v.ruleOf(class)]
	return exists && !rule.Implied
}

func (v *view) ignores(class string) bool { return class != "" && v.classes[v.ruleOf(class)].Ignored }

// rampShare is the share of calls that the ramp admits now.
func (v *view) rampShare(now base.Instant) float64 {
	return max(v.rampMin, 1-float64(v.rampUntil.Since(now))/float64(v.rampTotal))
}

// toInt limits a count, because an int can have 32 bits.
func toInt(count uint32) int { return int(min(count, math.MaxInt32)) }
