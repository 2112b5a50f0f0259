package admission

import (
	"fmt"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// A client that has lost its cluster can inherit an open circuit, and then tests the dependency
// with single calls, its probes. It should probe as often as a breaker of this process alone would:
// the own breaker. This test lists the seconds at which probes happen while all of them fail. gap
// is the seconds between calls. held says that this process's own failures have opened the circuit.

func TestProbesAfterAnInheritedOpeningFollowAnOwnBreaker(t *testing.T) {
	// The circuit opens at 0 s, and the offline breaker is ready for a probe at 55 s.
	probes := func(rules OfflineRules, gap int, held bool) (made []int) {
		own, retryAt := ownBreaker{}, base.ClockOrigin.Add(55*time.Second)
		if held {
			own.open(&rules, base.ClockOrigin)
		}
		for second := 0; second < 200; second += gap {
			now := base.ClockOrigin.Add(time.Duration(second) * time.Second)
			if own.add(1, now >= retryAt, &rules, now); now >= retryAt {
				made, retryAt = append(made, second), own.retryAt(&rules, now)
			}
		}
		return made
	}
	equal(t, fmt.Sprint(probes(builtInRules, 1, true)), "[55 60 120 180]")
	equal(t, fmt.Sprint(probes(builtInRules, 1, false)), "[55 60 65 70 75 124 184]")
	equal(t, fmt.Sprint(probes(OfflineRules{Failures: 5, Open: base.Forever}, 1, false)), "[55]")
	rate := OfflineRules{Rate: 0.5, MinCalls: 5, Window: 10 * time.Second, Open: time.Minute}
	equal(t, len(probes(rate, 10, false)), 14)
}
