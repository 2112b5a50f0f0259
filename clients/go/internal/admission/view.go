package admission

import (
	"cmp"
	"math"
	"strings"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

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
	holdAfter  int
	slow       time.Duration
	classes    map[string]base.ClassRule
	offline    OfflineRules
	// The rules below the declared policy of a missing circuit.
	defaults OfflineRules
}

// OfflineRules are the rules of an offline breaker. Failures and Rate are off if they are 0.
type OfflineRules struct {
	Failures, MinCalls int
	Rate               float64
	Window, Open       time.Duration
}

var builtInRules = OfflineRules{Failures: 5, MinCalls: 20, Window: 10 * time.Second, Open: time.Minute}

// newView uses the registration only if the cluster does not have the circuit.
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
func (v *view) rampShare(now base.Instant) float64 {
	return max(v.rampMin, 1-float64(v.rampUntil.Since(now))/float64(v.rampTotal))
}

// An int can have 32 bits.
func toInt(count uint32) int { return int(min(count, math.MaxInt32)) }
