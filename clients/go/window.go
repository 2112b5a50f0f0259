package brama

import "time"

// A window counts the recent calls of this process, for a failure rate.
type window [10]bucket

// A bucket has the calls of a tenth of the window.
type bucket struct {
	number          int64
	calls, failures uint64
}

func (w *window) numberAt(length time.Duration, now instant) int64 {
	return int64(now) / max(int64(length)/int64(len(w)), 1)
}

func (w *window) add(k kind, count uint64, rules *offlineRules, at instant) {
	number := w.numberAt(rules.window, at)
	part := &w[number%int64(len(w))]
	if part.number != number {
		*part = bucket{number: number}
	}
	if part.calls += count; k == failed {
		part.failures += count
	}
}

// evaluate reports whether the failures reach the rate, and whether the calls are enough for it.
func (w *window) evaluate(rules *offlineRules, now instant) (failing, enough bool) {
	var calls, failures uint64
	number := w.numberAt(rules.window, now)
	for i := range w {
		if part := &w[i]; part.number > number-int64(len(w)) && part.number <= number {
			calls, failures = calls+part.calls, failures+part.failures
		}
	}
	return failures > 0 && float64(failures)/float64(calls) >= rules.rate, calls >= uint64(rules.minCalls)
}

func (w *window) reachesRate(rules *offlineRules, now instant) bool {
	failing, enough := w.evaluate(rules, now)
	return failing && enough
}
