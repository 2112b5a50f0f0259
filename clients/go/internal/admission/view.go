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
// *permit*, with which one call may test the dependency. It is "missing" if the cluster does not
// have the circuit.
//
// A node sends durations, because clocks differ. For example, the view of an open circuit says to
// admit none, and to retry after 60,000 ms. The client turns that into a time of its own clock,
// 60 s after the view has arrived.
//
// Terms:
//   - generation: a number that the cluster raises when a circuit changes its state or stops the
//     fleet. A call belongs to the generation that has admitted it.
//   - revision: the position in the cluster's log. Of two views, the one with the higher revision
//     is newer.
//   - tag: identifies a view. The client sends it back, so that the node can leave out a view that
//     has not changed.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - heard mode: an operator's order to reject or admit all calls, as told by a node without a
//     quorum.
//   - ramp: after a closing, the share of admitted calls rises gradually to all.
//   - shedding: an adaptive circuit rejects a part of the calls, because its dependency is
//     overloaded or down.
//   - limit: how many calls this client may run at a time while the dependency is overloaded.
//   - hold: calls wait for the cluster's answer, because this process has just reported failures
//     that can open the circuit.
//   - class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
//     class.
//   - offline breaker: the breaker in this process that decides while the cluster cannot, or during
//     a suspension.

// The generation of calls without a view. The node counts them for its current one.
const noGeneration = -1

// A view is what a node has said about a circuit, with points in time in place of durations.
type view struct {
	tag        string
	revision   uint64
	admit      string
	state      base.State
	generation int64
	reason     string
	retryAt    base.Instant
	modeUntil  base.Instant // 0 without a mode.
	rampUntil  base.Instant
	rampTotal  time.Duration
	rampMin    float64
	shedding   *base.Shedding
	rejection  base.ViewRejection // What a call gets that shedding or the limit rejects.
	limit      *base.ViewLimit
	// So many failures in a row begin a hold. 0: none do.
	holdAfter int
	// A call that runs for longer counts as slow. 0: none does.
	slow    time.Duration
	classes map[string]base.ClassRule
	offline OfflineRules
	// For a missing circuit: the offline rules before the program's declared policy is put over
	// them.
	defaults OfflineRules
}

// OfflineRules are the rules of an offline breaker. Failures and Rate are off if they are 0.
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
	// With shedding, the ramp is only for clients that do not know it.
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

// missing reports whether the cluster lacks the circuit, or no view has arrived. A heard mode does
// not change that.
func (v *view) missing() bool { return v.generation == noGeneration }

// ruleOf is the key in classes whose rule applies to a class: the class itself, or its range such
// as "5xx" for "503". It is "" if the circuit's own rule applies.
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

// rampShare is the share of admitted calls before rampUntil.
func (v *view) rampShare(now base.Instant) float64 {
	return max(v.rampMin, 1-float64(v.rampUntil.Since(now))/float64(v.rampTotal))
}

// toInt limits a count, because an int can have 32 bits.
func toInt(count uint32) int { return int(min(count, math.MaxInt32)) }
