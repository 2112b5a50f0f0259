package admission

import (
	"fmt"
	"strings"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// These tests cover the bounds on outcomes that wait for a report. See "Items" in
// docs/internals/protocol.md.

// Each generation begins a new item. To save memory, the text of a failure is cut in all earlier
// items, and in the old one. That must not change the text that the cluster gets.
func TestOnlyTheLastItemKeepsALongText(t *testing.T) {
	var waiting reportBuffer
	long := strings.Repeat("a ", 10_000)
	for generation := range int64(3) {
		i := waiting.itemFor(&grant{generation: generation + 1}, outcome.Failed, "", 1)
		i.count(&outcome.Outcome{Kind: outcome.Failed}, 1, false)
		i.lastFailure.Reason = long
	}
	for index, i := range waiting.items {
		equal(t, i.lastFailure.Reason == long, index == 2)
	}
	waiting.expire(base.Never)
	equal(t, len(waiting.old.lastFailure.Reason) <= 2048, true)
	equal(t, outcome.PublicReason(waiting.old.lastFailure.Reason), outcome.PublicReason(long))
}

// 20 classes have 2 failures each. The old item must have generation 0 and all 40 failures, but
// only 16 classes and 16 entries of facts.
func TestOldOutcomesKeepTheClassesAndFactsThatFitIntoAnItem(t *testing.T) {
	var waiting reportBuffer
	for round := range 2 * 20 {
		o := outcome.Outcome{Kind: outcome.Failed, Class: fmt.Sprint(400 + round/2), Facts: &outcome.Facts{}}
		i := waiting.itemFor(&grant{generation: 1}, o.Kind, "", 1)
		i.count(&o, 1, false)
		i.facts.Add(&o.Failure, 0)
		waiting.expire(base.Never)
	}
	old := waiting.take(base.Name{}, &base.Reporting{}, 1, true)[0]
	equal(t, fmt.Sprint(*old.Generation, old.Summary.Failures, len(old.Classes), len(old.Facts)), "0 40 16 16")
	equal(t, fmt.Sprint(old.Classes["400"], " ", old.Facts[0].Class, " ", old.Facts[0].Failures), "2 400 2")

	// More than maxCount failures are split into two items. Neither gets the count of the class,
	// because that would exceed the item's own failures.
	waiting.old.count(&outcome.Outcome{Kind: outcome.Failed, Class: "404"}, maxCount+1, false)
	parts := waiting.take(base.Name{}, &base.Reporting{}, 1, true)
	equal(t, fmt.Sprint(len(parts), len(parts[0].Classes), len(parts[1].Classes)), "2 0 0")
}
