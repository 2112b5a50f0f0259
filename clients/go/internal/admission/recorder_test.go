package admission

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// The shortcuts of End for a steady gate must change no result. So this test ends the same 3,000
// random calls with and without them, and compares the reports, the requests for early reports, and
// the holds.

// history ends the random calls, and returns those three things as texts. report is what the node
// has said about which outcomes to report at once. The gate is set up to admit all calls, and to
// begin a hold after 9 failures in a row.
func history(t *testing.T, report base.Reporting, withShortcuts bool) (seen []string) {
	g, random := gateIn(newEnvironment(false, io.Discard), "pay"), rand.New(rand.NewPCG(1, 2))
	g.update(func(base.Instant) {
		g.offlineAt, g.report, g.current = base.Never, report, &grant{generation: 1}
		g.view.admit, g.view.generation, g.view.holdAfter, g.view.offline.Window = base.AdmitAll, 1, 9, waitLimit
		g.reportNextSuccess = report.NextSuccess
	})
	shortcuts := 0
	for number := range 3000 {
		o := outcome.Outcome{Kind: outcome.Succeeded}
		if random.IntN(10) < 6 {
			o = outcome.Outcome{Kind: outcome.Failed, Reason: fmt.Sprint(number), Class: strings.Repeat("c", random.IntN(11)/10)}
		}
		if !withShortcuts {
			g.steady = false
		} else if g.steady {
			shortcuts++
		}
		g.End(&Ticket{grant: g.current}, &o)
		seen = append(seen, fmt.Sprint(g.requestedFlushes, g.holdUntil != base.Never))
		if g.holdUntil != base.Never || random.IntN(50) == 0 {
			items, _ := g.Take(random.IntN(2) == 0)
			for _, taken := range items {
				seen = append(seen, string(base.Encode(taken.ReportItem)))
			}
			g.OnReported()
		}
	}
	equal(t, shortcuts > 1000, withShortcuts)
	return seen
}

func TestTheShortcutsChangeNoReport(t *testing.T) {
	for _, report := range []base.Reporting{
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
