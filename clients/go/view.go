package brama

import (
	"cmp"
	"math"
	"strings"
	"time"
)

// The generation of calls without a view. The node counts them for its current one.
const noGeneration = -1

// A view is what a node has said about a circuit, with points in time in place of durations.
type view struct {
	tag        string
	revision   uint64
	admit      string
	state      circuitState
	generation int64
	reason     string
	retryAt    instant
	modeUntil  instant // 0 without a mode.
	rampUntil  instant
	rampTotal  time.Duration
	rampMin    float64
	shedding   *shedding
	rejection  viewRejection // What a call gets that shedding or the limit rejects.
	limit      *viewLimit
	holdAfter  int
	slow       time.Duration
	classes    map[string]classRule
	offline    offlineRules
	// Of a missing circuit: the rules below its own policy.
	defaults offlineRules
}

// offlineRules are those of a breaker. failures and rate are off if they are 0.
type offlineRules struct {
	failures, minCalls int
	rate               float64
	window, open       time.Duration
}

var builtInRules = offlineRules{failures: 5, minCalls: 20, window: 10 * time.Second, open: time.Minute}

// newView uses own only if the cluster does not have the circuit.
func newView(message *circuitView, own *registration, now instant) view {
	rules := builtInRules
	if sent := message.Offline; sent != nil {
		rules = offlineRules{
			failures: toInt(sent.Failures), minCalls: toInt(sent.MinCalls), rate: sent.Rate,
			window: sent.Window.duration(), open: sent.Open.orForever(),
		}
	}
	switch message.Admit {
	case admitAll, admitNone, admitAsk:
	default:
		return view{
			revision: message.Revision, admit: admitMissing, state: stateClosed, generation: noGeneration,
			classes: own.Classes, offline: own.OfflineRules(rules), defaults: rules,
		}
	}
	ramp := message.Ramp
	v := view{
		tag: message.Tag, revision: message.Revision, admit: message.Admit, state: message.State,
		generation: message.Generation, reason: message.Reason, retryAt: now.add(message.RetryAfter.orForever()),
		rampTotal: ramp.Total.duration(), rampMin: ramp.Min,
		holdAfter: toInt(message.HoldAfter), slow: message.Slow.duration(), classes: message.Classes, offline: rules,
	}
	// With shedding, the ramp is only for clients that do not know it.
	if v.admit == admitAll && message.Shedding != nil {
		v.shedding, v.limit, v.rejection = message.Shedding, message.Limit, message.Rejection
		v.rejection.RetryAfter = cmp.Or(message.Rejection.RetryAfter, millis(retrySoon.Milliseconds()))
		v.rejection.Reason = cmp.Or(message.Rejection.Reason, message.Shedding.Reason)
	} else if ramp.Elapsed < ramp.Total {
		v.rampUntil = now.add((ramp.Total - ramp.Elapsed).duration())
	}
	if message.Mode != nil {
		v.modeUntil = now.add(message.Mode.Remaining.orForever())
	}
	return v
}

// missing also holds for a view that has only a heard mode.
func (v *view) missing() bool { return v.generation == noGeneration }

// ruleOf is the entry of classes that counts the failures of a class, or "" for the circuit's rule.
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
func (v *view) rampShare(now instant) float64 {
	return max(v.rampMin, 1-float64(v.rampUntil.since(now))/float64(v.rampTotal))
}

// An int can have 32 bits.
func toInt(count uint32) int { return int(min(count, math.MaxInt32)) }
