package main

import (
	"fmt"
	"slices"
)

// A summary has the means of the seeds, for the table and the chart.
type summary struct {
	guards []string
	rows   []row
	// The runs that were late.
	late []result
	// The fewest and the most seeds of a cell.
	fewest, most int
}

type row struct {
	scenario, fault string
	// By guard. A guard that was not measured has none.
	cells map[string]cell
}

type cell struct {
	good, wasted float64
	wasLate      bool
}

// summarize keeps the order of the names, and leaves out those without a run.
func summarize(runs []result, scenarios, guards []string) summary {
	s := summary{fewest: len(runs)}
	for _, scenario := range scenarios {
		next := row{scenario: scenario, cells: map[string]cell{}}
		for _, guard := range guards {
			seeds := slices.DeleteFunc(slices.Clone(runs), func(r result) bool {
				return r.scenario != scenario || r.guard != guard
			})
			if len(seeds) > 0 {
				next.fault, next.cells[guard] = seeds[0].fault, s.mean(seeds)
			}
		}
		if len(next.cells) > 0 {
			s.rows = append(s.rows, next)
		}
	}
	for _, guard := range guards {
		if slices.ContainsFunc(s.rows, func(r row) bool { _, found := r.cells[guard]; return found }) {
			s.guards = append(s.guards, guard)
		}
	}
	return s
}

// mean also notes the number of the seeds, and the late ones.
func (s *summary) mean(seeds []result) cell {
	s.fewest, s.most = min(s.fewest, len(seeds)), max(s.most, len(seeds))
	var c cell
	for _, run := range seeds {
		c.good += run.good / float64(len(seeds))
		c.wasted += float64(run.wasted) / float64(len(seeds))
		if run.wasLate() {
			c.wasLate, s.late = true, append(s.late, run)
		}
	}
	return c
}

func (s summary) describeSeeds() string {
	switch {
	case s.most == 1:
		return "one seed"
	case s.fewest == s.most:
		return fmt.Sprintf("mean of %d seeds", s.most)
	}
	return fmt.Sprintf("mean of %d to %d seeds", s.fewest, s.most)
}

// mark is the sign of a cell that has a late run.
func (c cell) mark() string {
	if c.wasLate {
		return "*"
	}
	return ""
}
