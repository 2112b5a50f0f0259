package brama

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
)

// history is all that random calls make a gate report and ask for.
func history(t *testing.T, report reporting, withStreaks bool) (seen []string) {
	g, random := gateIn(newEnvironment(false, io.Discard), "pay"), rand.New(rand.NewPCG(1, 2))
	g.update(func(instant) {
		g.offlineAt, g.report, g.current = never, report, &grant{generation: 1}
		g.view.admit, g.view.generation, g.view.holdAfter, g.view.offline.window = admitAll, 1, 9, waitLimit
		g.reportNextSuccess = report.NextSuccess
	})
	streaks := 0
	for number := range 3000 {
		o := outcome{kind: succeeded}
		if random.IntN(10) < 6 {
			o = outcome{kind: failed, failure: failure{reason: fmt.Sprint(number), class: strings.Repeat("c", random.IntN(11)/10)}}
		}
		if !withStreaks {
			g.streak.grant = nil
		} else if g.streak.grant != nil {
			streaks++
		}
		g.end(&ticket{grant: g.current}, o)
		seen = append(seen, fmt.Sprint(g.hurried, g.holdUntil != never))
		if g.holdUntil != never || random.IntN(50) == 0 {
			items, _ := g.take(random.IntN(2) == 0)
			for _, taken := range items {
				seen = append(seen, string(encode(taken.reportItem)))
			}
			g.onReported()
		}
	}
	equal(t, streaks > 1000, withStreaks)
	return seen
}

func TestAStreakChangesNoReport(t *testing.T) {
	for _, report := range []reporting{
		{Failures: true}, {NextSuccess: true}, {Failures: true, Order: true, Rates: true, EveryCalls: 50},
		{Share: new(float64), NextSuccess: true},
	} {
		fast, general := history(t, report, true), history(t, report, false)
		equal(t, len(fast), len(general))
		for index := range fast {
			equal(t, fast[index], general[index])
		}
	}
}
