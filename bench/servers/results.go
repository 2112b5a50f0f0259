package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// A file of results has a line with the parameters, these headings, and a line for each run.
const (
	parametersPrefix = "# parameters: "
	headings         = "scenario\tguard\tseed\tgood\twasted\tp99\tlate\ttimeout\tfault"
	writtenLine      = "%s\t%s\t%d\t%.3f\t%d\t%.3f\t%.3f\t%g\t%q\n"
	scannedLine      = "%s %s %d %f %d %f %f %f %q"
)

// If the load is delayed by more than this share of the timeout, the machine was too busy.
const lateShare = 1.0 / 3

// A result has the figures of one lane. Times are seconds.
type result struct {
	scenario, guard, fault string
	seed                   uint64
	// Percent of the requests that the server could have answered.
	good               float64
	wasted             int
	p99, late, timeout float64
	// Only the timeline needs these, and no file has them.
	story   string
	stretch float64
	seconds map[int]tally
}

func (r result) wasLate() bool { return r.late > lateShare*r.timeout }

type results struct {
	parameters string
	runs       []result
}

// add replaces an earlier run of this scenario, guard and seed.
func (all *results) add(run result) {
	all.runs = slices.DeleteFunc(all.runs, func(r result) bool {
		return r.scenario == run.scenario && r.guard == run.guard && r.seed == run.seed
	})
	all.runs = append(all.runs, run)
}

// save does nothing without a path.
func (all *results) save(path string) error {
	if path == "" {
		return nil
	}
	text := []byte(parametersPrefix + all.parameters + "\n" + headings + "\n")
	for _, r := range all.runs {
		text = fmt.Appendf(text, writtenLine,
			r.scenario, r.guard, r.seed, r.good, r.wasted, r.p99, r.late, r.timeout, r.fault)
	}
	if err := os.WriteFile(path, text, fileMode); err != nil {
		return fmt.Errorf("save the results: %w", err)
	}
	return nil
}

func readResults(paths []string) (*results, error) {
	all := &results{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err == nil {
			err = all.merge(string(text))
		}
		if err != nil {
			return nil, fmt.Errorf("read the results in %s: %w", path, err)
		}
	}
	return all, nil
}

func (all *results) merge(text string) error {
	const headLines = 2
	lines := strings.Split(strings.TrimSpace(text), "\n")
	parameters, found := strings.CutPrefix(lines[0], parametersPrefix)
	if !found || len(lines) < headLines || lines[1] != headings {
		return errors.New("-save has not written this file")
	}
	if all.parameters != "" && all.parameters != parameters {
		return fmt.Errorf("its parameters are\n  %s\nbut those of the earlier files are\n  %s",
			parameters, all.parameters)
	}
	all.parameters = parameters
	for i, line := range lines[headLines:] {
		var r result
		_, err := fmt.Sscanf(line, scannedLine,
			&r.scenario, &r.guard, &r.seed, &r.good, &r.wasted, &r.p99, &r.late, &r.timeout, &r.fault)
		if err != nil {
			return fmt.Errorf("line %d: %w", headLines+i+1, err)
		}
		all.add(r)
	}
	return nil
}
