package main

import (
	"encoding/xml"
	"path/filepath"
	"strings"
	"testing"
)

func saved(t *testing.T, parameters string, runs ...result) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "results.tsv")
	if err := (&results{parameters, runs}).save(path); err != nil {
		t.Fatal(err)
	}
	return path
}

func farRun(guard string, seed uint64, good, late float64) result {
	return result{
		scenario: "far", fault: "a < b", guard: guard, seed: seed,
		good: good, wasted: 7, late: late, timeout: 1,
	}
}

func TestLaterFilesAddColumnsAndReplaceRuns(t *testing.T) {
	merged, err := readResults([]string{
		saved(t, "-rate 40", farRun("none", 1, 10, 0), farRun("none", 2, 99, 0.5)),
		saved(t, "-rate 40", farRun("none", 2, 30, 0), farRun("bulkhead", 1, 90, 0.4)),
	})
	if err != nil {
		t.Fatal(err)
	}
	s := summarize(merged.runs, []string{"lock", "far"}, []string{"none", "limiter", "bulkhead"})
	for _, wanted := range []string{
		"| scenario | fault | none | bulkhead |\n",
		"| --- |\n| `far` | a < b | 20 / 7 | 90 / 7* |\n\n",
		"mean of 1 to 2 seeds",
		"runs:\n\n- `-scenarios far -guards bulkhead -seed 1 -seeds 1`",
	} {
		if !strings.Contains(table(s), wanted) {
			t.Errorf("the table lacks %q:\n%s", wanted, table(s))
		}
	}
	if err := xml.Unmarshal([]byte(chart(s)), new(struct{})); err != nil {
		t.Errorf("the chart is no XML: %v", err)
	}
}

func TestFilesWithOtherParametersAreNotMerged(t *testing.T) {
	if _, err := readResults([]string{saved(t, "-rate 40"), saved(t, "-rate 50")}); err == nil {
		t.Error("they were merged")
	}
}

func TestDamagedFilesAreRefused(t *testing.T) {
	head := parametersPrefix + "-rate 40\n"
	for _, text := range []string{"", head, head + headings + "\nfar\tnone\tone"} {
		if new(results).merge(text) == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestATimelineSumsTheCallsOfTheFirstSeed(t *testing.T) {
	first, second := farRun("none", 1, 0, 0), farRun("none", 2, 0, 0)
	first.story, first.stretch = "a < b", 1
	first.seconds = map[int]tally{-1: {good: 3}, 0: {good: 1, wasted: 2, rejected: 5}}
	second.seconds = map[int]tally{0: {good: 99}}
	o := &options{seed: 1, scenarios: []string{"far"}, guards: []string{"none"}}
	o.from, o.lasts, o.length = 0.5, 1, 3
	picture := drawTimeline([]result{first, second}, o)
	for _, wanted := range []string{">4 answered<", ">2 failed<", ">5 rejected<"} {
		if !strings.Contains(picture, wanted) || strings.Contains(picture, "99 answered") {
			t.Errorf("the picture lacks %q, or has the second seed:\n%s", wanted, picture)
		}
	}
	if err := xml.Unmarshal([]byte(picture), new(struct{})); err != nil {
		t.Errorf("the timeline is no XML: %v", err)
	}
}
