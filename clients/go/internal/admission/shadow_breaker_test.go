package admission

import (
	"fmt"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// A failed probe is followed by the next after 5 s, until this process has had 5 real failures.
// From then on, probes come when the shadow breaker would probe: every 60 s after it has opened.

func TestProbesAfterAnInheritedOpeningFollowTheShadowBreaker(t *testing.T) {
	// probes lists the seconds of the probes, all of which fail. The circuit opens at 0 s, and the
	// first probe is possible at 55 s. gap is the seconds between calls. held says that 5 failures
	// of this process have opened the circuit.
	probes := func(rules OfflineRules, gap int, held bool) (made []int) {
		shadow, retryAt := shadowBreaker{}, base.ClockOrigin.Add(55*time.Second)
		if held {
			shadow.open(&rules, base.ClockOrigin)
		}
		for second := 0; second < 200; second += gap {
			now := base.ClockOrigin.Add(time.Duration(second) * time.Second)
			if shadow.add(1, now >= retryAt, &rules, now); now >= retryAt {
				made, retryAt = append(made, second), shadow.retryAt(&rules, now)
			}
		}
		return made
	}
	// The shadow breaker opens at 0 s, so it probes at 60, 120 and 180 s.
	equal(t, fmt.Sprint(probes(builtInRules, 1, true)), "[55 60 120 180]")
	// The fifth rejected call opens the shadow breaker at 4 s, so it would probe at 64, 124 and 184
	// s. Those times apply after the fifth real failure, at 75 s.
	equal(t, fmt.Sprint(probes(builtInRules, 1, false)), "[55 60 65 70 75 124 184]")
	// An open period without an end allows no second probe.
	equal(t, fmt.Sprint(probes(OfflineRules{Failures: 5, Open: base.Forever}, 1, false)), "[55]")
	// One call in 10 s never reaches the 5 calls that this rate needs in 10 s. So the shadow
	// breaker stays closed, and each of the 14 calls from 60 s to 190 s is a probe.
	rate := OfflineRules{Rate: 0.5, MinCalls: 5, Window: 10 * time.Second, Open: time.Minute}
	equal(t, len(probes(rate, 10, false)), 14)
}
