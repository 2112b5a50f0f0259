package admission

import (
	"slices"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file keeps the outcomes of one circuit until they are reported.
//
// A client does not report each call. It adds outcomes up in *items*, the entries of a report. An
// item has counts, from which the cluster can still tell failures in a row. For example, the calls
// F F S F F F S F (F for a failure, S for a success) give 6 failures and 2 successes. The item also
// says that 2 failures came before the first success (*leading*), that 1 came after the last
// success (*trailing*), and that at most 3 came in a row.
//
// A new item begins for another generation, for a probe, and for a failure that another rule of the
// policy counts than the failure before it. At most 128 items wait. Further outcomes, and those
// that have waited too long, become *old*: they count only in the totals, so that they cannot open
// a circuit that has recovered.
//
// Terms:
//   - generation: a number that the cluster raises when a circuit changes its state, and when an
//     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in which
//     it was admitted.
//   - totals: the circuit's statistics. An outcome that is reported with generation 0 counts only
//     there, and cannot change the circuit's state.
//   - probe: a real call that tests whether the dependency is back, while the circuit is half-open.
//   - class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
//     class.
//   - facts: what the client reads from an error, such as its status and its code.
//   - slow call: a call that runs for longer than the policy's slow_call_duration.
//   - sampled call: in a large fleet, a client picks a random share of its calls, and reports those
//     at once. Only these sampled calls count for failures in a row.
//   - regular report: the report of all waiting outcomes, about once a second.
//   - grant: the record of an admission. It says in which state of the circuit a call was admitted,
//     and whether the call is a probe.
//   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
//
// See "Items" in docs/internals/protocol.md.

const (
	MaxItems   = 128
	MaxClasses = 16
	// The most entries in the order of a tally. A longer order is not sent: the node can do
	// without.
	maxRuns = 256
	// The node's limit for each count of an item. A busy process reaches it in a long outage.
	maxCount = 1_000_000_000
	// The most items into which one report splits the old outcomes.
	MaxOldItems = 32
	// Only so many waiting items get facts, so that all items of a circuit fit into one request.
	maxItemsWithFacts = MaxItems / 2
)

// counts build the summary of a sequence of calls.
type counts struct{ base.Summary }

func (s *counts) add(k outcome.Kind, count uint64) {
	switch {
	case count == 0:
	case k == outcome.Succeeded:
		s.Successes += count
		s.TrailingFailures = 0
		if s.Failures == 0 {
			s.LeadingSuccesses += count
		}
	case k == outcome.Failed:
		s.Failures += count
		s.TrailingFailures += count
		s.LongestFailures = max(s.LongestFailures, s.TrailingFailures)
		if s.Successes == 0 {
			s.LeadingFailures += count
		}
	case k == outcome.Slow:
		s.Slow += count
	case k == outcome.Ignored:
		s.Ignored += count
	case k == outcome.Rejected:
		s.Rejected += count
	}
}

// addTotals adds the counts of other, without regard to the order of its calls.
func (s *counts) addTotals(other *counts) {
	s.add(outcome.Failed, other.Failures)
	s.add(outcome.Succeeded, other.Successes)
	s.add(outcome.Slow, other.Slow)
	s.add(outcome.Ignored, other.Ignored)
	s.add(outcome.Rejected, other.Rejected)
}

// takeTotals removes as many outcomes as fit into an item: maxCount of each kind. It loses their
// order.
func (s *counts) takeTotals() (part counts) {
	var rest counts
	for k, count := range [...]uint64{s.Successes, s.Failures, s.Slow, s.Ignored, s.Rejected} {
		part.add(outcome.Kind(k), min(count, maxCount))
		rest.add(outcome.Kind(k), count-min(count, maxCount))
	}
	*s = rest
	return part
}

// A tally describes a sequence of calls: their counts, their failures by class, and their order.
// Each entry of order stands for equal outcomes in a row. It is 4 times their number, plus 1 for
// failures or 2 for slow calls. So three successes and then two failures are [4 × 3, 4 × 2 + 1] =
// [12, 9].
type tally struct {
	counts
	classes map[string]uint64
	order   []uint32
}

func (t *tally) count(o *outcome.Outcome, count uint64, withOrder bool) {
	t.add(o.Kind, count)
	if o.Class != "" {
		t.countClass(o.Class, count)
	}
	// The kinds 0, 1 and 2 are success, failure and slow call. The higher kinds, ignored and
	// rejected, are not part of the order.
	if last := len(t.order) - 1; !withOrder || o.Kind > outcome.Slow || last >= maxRuns {
		return
	} else if last >= 0 && outcome.Kind(t.order[last]%4) == o.Kind {
		t.order[last] += 4 * uint32(count)
	} else {
		t.order = append(t.order, 4*uint32(count)+uint32(o.Kind))
	}
}

// countClass leaves out a new class if the tally has no room.
func (t *tally) countClass(class string, count uint64) {
	if len(t.classes) < MaxClasses || t.classes[class] > 0 {
		if t.classes == nil {
			t.classes = map[string]uint64{}
		}
		t.classes[class] += count
	}
}

// merge adds the calls and the classes of the other tally, and loses their order.
func (t *tally) merge(other *tally) {
	t.addTotals(&other.counts)
	for class, count := range other.classes {
		t.countClass(class, count)
	}
}

// encode returns the tally as a message. period is nil, or has the calls since the last regular
// report. The cluster computes failure rates from those. Their field in the message is named
// "sample", but has nothing to do with sampled calls.
func (t *tally) encode(period *tally) base.CallResults {
	results, ordered := base.CallResults{Summary: t.counts.Summary, Classes: t.classes}, t
	if period != nil {
		// Counts above the node's limit are all divided by one number, which keeps the rates.
		scale := period.Calls()/maxCount + 1
		results.Sample = &base.Sample{Calls: period.Calls() / scale, Failures: period.Failures / scale, Slow: period.Slow / scale}
		ordered = period
	}
	// The node refuses an order that lacks some calls. So an order that was cut off is left out.
	var listed uint64
	for _, run := range ordered.order {
		listed += uint64(run / 4)
	}
	if listed == ordered.Calls() && listed < maxCount {
		results.Order = ordered.order
	}
	return results
}

// An item has outcomes that wait for their report.
type item struct {
	generation int64
	began      base.Instant
	// The id of the permit, if the item has the outcome of a probe.
	permit string
	// calls counts a slow call when it becomes slow, and any other call at its end. results counts
	// each success and failure at its end, slow or not.
	calls, results tally
	// The sampled calls.
	sampled     counts
	hasSlow     bool
	lastFailure outcome.Failure
	facts       outcome.FactEntries
	// The name of the rule that counts the failures of the item: a class such as "503", or a range
	// such as "5xx". It is "" for failures without a rule of their own.
	rule string
	// No further outcome belongs into the item.
	complete bool
}

func (i *item) count(o *outcome.Outcome, count uint64, withOrder bool) {
	// WasSlow marks the end of a call that calls has already counted as slow.
	if !o.WasSlow {
		i.calls.count(o, count, withOrder)
	}
	// The kinds up to Failed are success and failure.
	if o.Kind <= outcome.Failed {
		i.results.count(o, count, withOrder)
	}
	i.hasSlow = i.hasSlow || o.WasSlow || o.Kind == outcome.Slow
}

// shorten cuts a long text of the last failure, to save memory. Only an item that still gets
// outcomes keeps the whole text.
func (i *item) shorten() { i.lastFailure.Shorten() }

func (i *item) isEmpty() bool { return i.calls.Total() == 0 && !i.hasSlow }

// encode returns the item as a message. report has the node's instructions on what to report.
// period has the calls that count for rates, and can be nil. Secrets are not yet removed from the
// text of the last failure.
func (i *item) encode(circuit base.Name, report *base.Reporting, period *item) *base.ReportItem {
	var calls, results *tally
	if period != nil {
		calls, results = &period.calls, &period.results
	}
	encoded := &base.ReportItem{
		Name: circuit, CallResults: i.calls.encode(calls), PermitID: i.permit,
		Reason: i.lastFailure.Text(), RetryAfterMs: i.lastFailure.RetryAfter.Milliseconds(),
		Facts: i.facts.Encode(i.results.classes),
	}
	// Calls have noGeneration if they were admitted before the client knew the circuit's state. The
	// node counts them for its current generation.
	if i.generation != noGeneration {
		encoded.Generation = &i.generation
	}
	// Without slow calls, results would only repeat calls.
	if i.hasSlow || (period != nil && period.hasSlow) {
		ended := i.results.encode(results)
		encoded.Results = &ended
	}
	// Consecutive has the calls that count for failures in a row. It is needed if the node asks for
	// sampling (report.Share), or if not all calls of the item were sampled.
	if i.generation != 0 && (report.Share != nil || i.sampled.Calls() != i.results.Calls()) {
		encoded.Consecutive = &i.sampled.Summary
	}
	return encoded
}

// outcomes are all that a circuit has not reported. Their size is bounded.
type outcomes struct {
	items []item
	// The calls of the current generation since the last regular report. Failures are often
	// reported early, so a rate over all reports would look too high. The cluster computes rates
	// only from these calls.
	period item
	// The old outcomes, which count only in the totals.
	old item
}

// itemFor is the item that takes the next outcome. The pointer is valid until itemFor runs again.
func (w *outcomes) itemFor(g *grant, k outcome.Kind, rule string, now base.Instant) *item {
	if count := len(w.items); count > 0 && g.permit == "" {
		last := &w.items[count-1]
		// Once half of the items are in use, failures of different rules share an item.
		sameRule := k != outcome.Failed || last.results.Failures == 0 || last.rule == rule || count >= MaxItems/2
		if last.generation == g.generation && sameRule && !last.complete && last.calls.Total() < maxCount/2 {
			return last
		}
	}
	if len(w.items) >= MaxItems {
		return &w.old
	}
	if count := len(w.items); count > 0 {
		w.items[count-1].shorten()
	}
	w.items = append(w.items, item{generation: g.generation, began: now, permit: g.permit, complete: g.permit != ""})
	return &w.items[len(w.items)-1]
}

// expire makes the items old that began before the given time. They keep their classes and facts,
// by which the cluster tells a wrong request such as a 404 from a real failure. The items of probes
// stay as they are, because the node knows whether their permits are still valid.
func (w *outcomes) expire(before base.Instant) {
	if w.period.began != 0 && w.period.began < before {
		w.period = item{}
	}
	for index := 0; index < len(w.items) && w.items[index].began < before; {
		i := &w.items[index]
		if i.permit != "" {
			index++
			continue
		}
		w.old.calls.merge(&i.calls)
		w.old.results.merge(&i.results)
		w.old.facts.AddAll(i.facts, i.results.classes)
		w.old.hasSlow = w.old.hasSlow || i.hasSlow
		if i.results.Failures > 0 {
			w.old.lastFailure = i.lastFailure
			w.old.shorten()
		}
		w.items = slices.Delete(w.items, index, index+1)
	}
}

// A TakenItem is on its way to the cluster.
type TakenItem struct {
	*base.ReportItem
	began base.Instant
}

// take removes all items. In a regular report, the last item of the current generation also carries
// w.period, the calls for the rates.
func (w *outcomes) take(circuit base.Name, report *base.Reporting, generation int64, regular bool) []TakenItem {
	if len(w.items) == 0 && w.old.isEmpty() && w.period.began == 0 {
		return nil
	}
	items := append(w.takeOld(), w.items...)
	clear(w.items)
	w.items = w.items[:0]
	// carrier is the index of the item that carries the period. report.Rates says that the node
	// wants the period.
	period, carrier := w.period, -1
	if regular {
		w.period = item{}
	}
	if regular && report.Rates && !period.isEmpty() {
		for index := range items {
			if items[index].generation == generation && items[index].permit == "" {
				carrier = index
			}
		}
		if carrier < 0 {
			carrier, items = len(items), append(items, item{generation: generation, began: period.began})
		}
	}
	taken := make([]TakenItem, len(items))
	for index := range items {
		// samples are the calls that this item adds to the rates, and not its sampled calls. The
		// other items get an empty value, so that the node does not count their calls for the rates
		// too.
		var samples *item
		if index == carrier {
			samples = &period
		} else if report.Rates && items[index].generation > 0 {
			samples = &item{}
		}
		taken[index] = TakenItem{items[index].encode(circuit, report, samples), items[index].began}
	}
	return taken
}

// takeOld removes the old outcomes, as items with generation 0 whose counts the node accepts.
func (w *outcomes) takeOld() (items []item) {
	for old := &w.old; !old.isEmpty() && len(items) < MaxOldItems; {
		part := item{hasSlow: old.hasSlow, lastFailure: outcome.Failure{Reason: old.lastFailure.Text()}}
		part.calls, part.results = tally{counts: old.calls.takeTotals()}, tally{counts: old.results.takeTotals()}
		// The counts by class and the facts cover all old failures. They are sent only if one item
		// has all those failures, or they would exceed the item's own count.
		if old.results.Failures == 0 {
			part.calls.classes, part.results.classes, part.facts = old.calls.classes, old.results.classes, old.facts
		}
		old.calls.classes, old.results.classes, old.facts = nil, nil, nil
		if old.calls.Total() == 0 {
			*old = item{}
		}
		items = append(items, part)
	}
	return items
}

// makeRoomFor ends the last item if it cannot take the facts of this failure.
func (w *outcomes) makeRoomFor(f *outcome.Failure) {
	if count := len(w.items); count > 0 && count < maxItemsWithFacts && !w.items[count-1].facts.HasRoomFor(f) {
		w.items[count-1].complete = true
	}
}
