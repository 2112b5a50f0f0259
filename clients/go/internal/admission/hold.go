package admission

import (
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file counts the failures in a row of this process, and begins a hold when they are enough.
//
// A report takes milliseconds, in which a busy process could send many more calls to a dead
// dependency. So when its own failures are enough to open the circuit, the client reports them at
// once, and new calls wait for the cluster's answer. This wait is the *hold*.
//
// For example, the policy opens the circuit after 5 failures in a row. The fifth failure of this
// process begins a hold. The answer comes 4 ms later. If the circuit has opened, the waiting calls
// are rejected, and otherwise they run. If no answer comes within the acquire timeout (1 s by
// default), a breaker in this process opens, and decides until the answer comes.
//
// Terms:
//   - run: the failures in a row of this process.
//   - class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
//     class.
//   - view: what a node of the cluster tells this client about a circuit: whether to admit calls,
//     and when to report them.
//   - sampled call: in a large fleet, a client picks a random share of its calls, and reports those
//     at once. Only these sampled calls count for failures in a row.
//   - offline breaker: an ordinary breaker in this process. It decides while the cluster cannot,
//     and while the cluster has suspended this client because only its calls fail.
//   - mode: an operator's order to reject all calls of a circuit, or to admit all.
//   - gate: the object that has all that this process knows about one circuit. It admits or rejects
//     the calls of that circuit.
//
// See "Hold" in docs/internals/protocol.md.

// A run counts failures in a row. Each class with a rule of its own has one run, and all other
// failures share one. A success ends all runs.
type run struct {
	// The name of the rule that counts these failures: a class such as "503", or a range such as
	// "5xx". It is "" for all failures without a rule of their own.
	rule     string
	began    base.Instant
	failures int
	// How many of the failures were not sampled.
	unsampled uint64
}

// limitOf is the length at which the run of this rule begins a hold or opens the offline breaker. 0
// means never.
func (g *Gate) limitOf(rule string) int {
	if rule != "" {
		return toInt(g.view.classes[rule].HoldAfter)
	} else if g.breaker != nil {
		return g.view.offline.Failures
	}
	return g.view.holdAfter
}

// extendRun adds a failure to its run. When the run reaches the length of limitOf, the offline
// breaker opens if it is in use. Otherwise a hold begins. i is the entry of the next report that
// has the failure.
func (g *Gate) extendRun(i *item, o *outcome.Outcome, sampled bool, now base.Instant) {
	v, b := &g.view, g.breaker
	rule, index := v.ruleOf(o.Class), 0
	for index < len(g.runs) && g.runs[index].rule != rule {
		index++
	}
	if index == len(g.runs) {
		g.runs = append(g.runs, run{rule: rule, began: now})
	}
	r := &g.runs[index]
	if r.failures++; !sampled {
		r.unsampled++
	}
	switch limit := g.limitOf(rule); {
	case limit == 0 || r.failures < limit:
	case b != nil && b.state == base.StateClosed:
		b.open(outcome.PublicReason(o.Text()), now.Add(v.offline.Open))
	case b == nil && g.holdUntil == base.Never && v.modeUntil == 0:
		// In a large fleet, the cluster counts only sampled failures as failures in a row. But if
		// the failures of this run came on average at most report.Burst apart, they are no
		// coincidence. All of them then count as sampled.
		if now.Since(r.began)/time.Duration(limit) <= g.report.Burst.Duration() {
			i.sampled.add(outcome.Failed, r.unsampled)
		}
		g.hurry(Urgent)
		if settings := g.env.Settings; settings.OnUnreachable == base.UnreachableAllow {
			g.runs = g.runs[:0]
		} else {
			g.holdUntil, g.holdReason = now.Add(settings.AcquireTimeout), outcome.PublicReason(o.Text())
			g.own.open(&v.offline, now)
		}
	}
}

func (g *Gate) endHold() {
	g.holdUntil, g.holdSent, g.runs = base.Never, false, g.runs[:0]
}
