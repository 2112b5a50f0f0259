package admission

import (
	"cmp"
	"math"
	"strings"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file turns the message of a node about a circuit into the form by which calls are decided.
//
// Clients do not run the rules of a policy. The cluster does, and sends each client the result for
// each circuit: the *view*. Its field admit says to admit all calls, to admit none, or to ask for a
// *permit*, with which one call may test the dependency. The field is "missing" if the cluster does
// not have the circuit.
//
// A node sends durations, because clocks differ. For example, the view of an open circuit says to
// admit none, and to retry after 60,000 ms. The client turns that into a time of its own clock,
// 60 s after the view has arrived.
//
// Terms:
//   - generation: a number that the cluster raises when a circuit changes its state, and when an
//     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in which
//     it was admitted.
//   - revision: a number that rises with each change in the cluster. Of two views, the one with the
//     higher revision is newer.
//   - tag: a fingerprint of a view. The client sends it with its requests, and the node sends no
//     view if the fingerprint is still the same.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - heard mode: an operator's order to reject or admit all calls, which the client has learned
//     from a node that is cut off from the majority. It applies only if no other node can decide.
//   - ramp: after a circuit has closed, the share of admitted calls rises gradually to all.
//   - shedding: an adaptive circuit rejects a part of the calls, because its dependency is
//     overloaded or down.
//   - limit: how many calls of an adaptive circuit this client may run at a time while the
//     dependency is overloaded.
//   - hold: a short wait of all new calls. It begins when the failures of this process are enough
//     to open the circuit, and ends when the cluster has answered their report.
//   - class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
//     class.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.

// The generation of calls that are admitted without a view. The node counts such calls for the
// circuit's current generation.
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
	// The rules for single classes of failures.
	classes map[string]base.ClassRule
	offline OfflineRules
	// Only for a missing circuit: the default rules of the offline breaker. The field offline has
	// the same rules, overridden by the policy that the program declares.
	defaults OfflineRules
}

// OfflineRules are the rules of an offline breaker. The breaker opens after Failures failures in a
// row. It also opens if the last Window of time has at least MinCalls calls, and the share Rate of
// them has failed. It then stays open for the time Open. A Failures or Rate of 0 turns that rule
// off.
type OfflineRules struct {
	Failures, MinCalls int
	Rate               float64
	Window, Open       time.Duration
}

var builtInRules = OfflineRules{Failures: 5, MinCalls: 20, Window: 10 * time.Second, Open: time.Minute}

// newView converts a message that has arrived now. If the cluster does not have the circuit, the
// rules come from own, which is what the program has declared.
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
	// A view with shedding also has a ramp, for older clients that do not know shedding. This
	// client ignores that ramp.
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

// missing reports whether the cluster lacks the circuit, or no view has arrived. The result stays
// true while the client obeys a heard mode in place of a view.
func (v *view) missing() bool { return v.generation == noGeneration }

// ruleOf is the key in classes whose rule applies to a class: the class itself, or its range such
// as "5xx" for "503". It is "" if neither has a rule, so that the policy's general rule applies.
func (v *view) ruleOf(class string) string {
	if _, hasRule := v.classes[class]; hasRule {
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

func (v *view) ignores(class string) bool { return v.classes[v.ruleOf(class)].Ignored }

// rampShare is the share of calls that the ramp admits now: the part of its time that has passed,
// but at least rampMin.
func (v *view) rampShare(now base.Instant) float64 {
	return max(v.rampMin, 1-float64(v.rampUntil.Since(now))/float64(v.rampTotal))
}

// toInt limits a count, because an int can have 32 bits.
func toInt(count uint32) int { return int(min(count, math.MaxInt32)) }
