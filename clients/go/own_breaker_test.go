package brama

import (
	"fmt"
	"testing"
	"time"
)

func TestProbesAfterAnInheritedOpeningFollowAnOwnBreaker(t *testing.T) {
	// The circuit opens at 0 s, and the offline breaker is ready for a probe at 55 s.
	probes := func(rules offlineRules, gap int, held bool) (made []int) {
		own, retryAt := ownBreaker{}, clockOrigin.add(55*time.Second)
		if held {
			own.open(&rules, clockOrigin)
		}
		for second := 0; second < 200; second += gap {
			now := clockOrigin.add(time.Duration(second) * time.Second)
			if own.add(1, now >= retryAt, &rules, now); now >= retryAt {
				made, retryAt = append(made, second), own.retryAt(&rules, now)
			}
		}
		return made
	}
	equal(t, fmt.Sprint(probes(builtInRules, 1, true)), "[55 60 120 180]")
	equal(t, fmt.Sprint(probes(builtInRules, 1, false)), "[55 60 65 70 75 124 184]")
	equal(t, fmt.Sprint(probes(offlineRules{failures: 5, open: forever}, 1, false)), "[55]")
	rate := offlineRules{rate: 0.5, minCalls: 5, window: 10 * time.Second, open: time.Minute}
	equal(t, len(probes(rate, 10, false)), 14)
}
