package main

import (
	"fmt"
	"slices"
	"strings"
)

const lateNote = "The machine was too busy: the load was late by over a third of the timeout."

// table gives the summary as Markdown.
func table(s summary) string {
	var text strings.Builder
	writeRow := func(cells []string) { fmt.Fprintf(&text, "| %s |\n", strings.Join(cells, " | ")) }
	head := append([]string{"scenario", "fault"}, s.guards...)
	writeRow(head)
	writeRow(slices.Repeat([]string{"---"}, len(head)))
	for _, r := range s.rows {
		cells := []string{"`" + r.scenario + "`", r.fault}
		for _, guard := range s.guards {
			figures := ""
			if c, found := r.cells[guard]; found {
				figures = fmt.Sprintf("%.0f / %.0f%s", c.good, c.wasted, c.mark())
			}
			cells = append(cells, figures)
		}
		writeRow(cells)
	}
	fmt.Fprintf(&text, "\nCells: good requests in %% of the possible ones / wasted calls (%s).\n", s.describeSeeds())
	if len(s.late) > 0 {
		fmt.Fprintf(&text, "\n\\* %s Repeat these runs:\n\n", lateNote)
	}
	for _, run := range s.late {
		fmt.Fprintf(&text, "- `-scenarios %s -guards %s -seed %d -seeds 1` (%.2f s late)\n",
			run.scenario, run.guard, run.seed, run.late)
	}
	return text.String()
}
