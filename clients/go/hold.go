package brama

import "time"

// A run is the consecutive failures of this process for one count of the hold.
type run struct {
	rule      string // A class or range with a rule, or "" for all other failures.
	began     instant
	failures  int
	unsampled uint64
}

// limitOf is the consecutive failures that begin a hold or open the breaker, or 0.
func (g *gate) limitOf(rule string) int {
	if rule != "" {
		return toInt(g.view.classes[rule].HoldAfter)
	} else if g.breaker != nil {
		return g.view.offline.failures
	}
	return g.view.holdAfter
}

func (g *gate) extendRun(i *item, o *outcome, sampled bool, now instant) {
	v, b := &g.view, g.breaker
	rule, index := v.ruleOf(o.class), 0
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
	case b != nil && b.state == stateClosed:
		b.open(publicReason(o.text()), now.add(v.offline.open))
	case b == nil && g.holdUntil == never && v.modeUntil == 0:
		if now.since(r.began)/time.Duration(limit) <= g.report.Burst.duration() {
			i.sampled.add(failed, r.unsampled)
		}
		g.hurry(urgent)
		if settings := g.env.Settings; settings.OnUnreachable == unreachableAllow {
			g.runs = g.runs[:0]
		} else {
			g.holdUntil, g.holdReason = now.add(settings.AcquireTimeout), publicReason(o.text())
			g.own.open(&v.offline, now)
		}
	}
}

func (g *gate) endHold() {
	g.holdUntil, g.holdSent, g.runs = never, false, g.runs[:0]
}
