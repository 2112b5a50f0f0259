package admission

import (
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file keeps the outcomes of one circuit until the next report takes them. It sums calls up in
// items, so that memory and reports stay small however many calls there are. A new item begins only
// where the cluster must tell outcomes apart. See "Items" in docs/internals/protocol.md.

const (
	MaxItems    = 128
	MaxClasses  = 16
	maxStatuses = 16
	// A longer order is not sent: the node can do without.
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

// takeTotals removes up to maxCount outcomes of each kind, and loses their order.
func (s *counts) takeTotals() (part counts) {
	var rest counts
	for k, count := range [...]uint64{s.Successes, s.Failures, s.Slow, s.Ignored, s.Rejected} {
		part.add(outcome.Kind(k), min(count, maxCount))
		rest.add(outcome.Kind(k), count-min(count, maxCount))
	}
	*s = rest
	return part
}

// A tally describes a sequence of calls. Each entry of order stands for equal outcomes in a row: 4
// times their number, plus their outcome.Kind.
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
	// Ignored and rejected calls are not part of the order.
	if last := len(t.order) - 1; !withOrder || o.Kind > outcome.Slow || last >= maxRuns {
		return
	} else if last >= 0 && outcome.Kind(t.order[last]%4) == o.Kind {
		t.order[last] += 4 * uint32(count)
	} else {
		t.order = append(t.order, 4*uint32(count)+uint32(o.Kind))
	}
}

// countClass leaves out a new class if the tally is full.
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

// encode returns the tally as a message. period is nil, or has the calls for the field "sample".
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

	sampled     counts
	streams     base.Streams
	hasSlow     bool
	lastFailure outcome.Failure
	facts       outcome.FactEntries
	// The rule that counts the item's failures, as in run.
	rule string
	// The successes whose responses had a status from 400 to 499, by that status.
	clientErrors map[int]uint64
	// No further outcome belongs into the item.
	complete bool
}

func (i *item) count(o *outcome.Outcome, count uint64, withOrder bool) {
	// WasSlow marks the end of a call that calls has already counted as slow.
	if !o.WasSlow {
		i.calls.count(o, count, withOrder)
	}
	if o.Kind <= outcome.Failed {
		i.results.count(o, count, withOrder)
	}
	i.hasSlow = i.hasSlow || o.WasSlow || o.Kind == outcome.Slow
	if o.IsFirstItem {
		i.streams.FirstItems += count
	} else if o.IsBroken {
		i.streams.Broken += count
	}
}

func (i *item) totals() *base.Summary { return i.streams.Totals(i.calls.Summary) }

// countClientErrors leaves out a new status if the item is full.
func (i *item) countClientErrors(status int, count uint64) {
	if len(i.clientErrors) < maxStatuses || i.clientErrors[status] > 0 {
		if i.clientErrors == nil {
			i.clientErrors = map[int]uint64{}
		}
		i.clientErrors[status] += count
	}
}

// shorten saves the memory of a long text, once the item gets no more outcomes.
func (i *item) shorten() { i.lastFailure.Shorten() }

func (i *item) isEmpty() bool { return i.calls.Total() == 0 && !i.hasSlow && i.streams.Completed == 0 }

// encode returns the item as a message, whose reason is not cleaned yet. period can be nil.
func (i *item) encode(circuit base.Name, report *base.Reporting, period *item) *base.ReportItem {
	var calls, results *tally
	if period != nil {
		calls, results = &period.calls, &period.results
	}
	encoded := &base.ReportItem{
		Name: circuit, CallResults: i.calls.encode(calls), PermitID: i.permit,
		Reason: i.lastFailure.ReportedReason(), RetryAfterMs: i.lastFailure.RetryAfter.Milliseconds(),
		Facts: i.facts.Encode(i.results.classes), ClientErrors: i.clientErrors, Streams: i.streams,
	}
	if i.generation != noGeneration {
		encoded.Generation = &i.generation
	}
	// Without slow calls, results would only repeat calls.
	if i.hasSlow || (period != nil && period.hasSlow) {
		ended := i.results.encode(results)
		encoded.Results = &ended
	}
	if i.generation != 0 && (report.Share != nil || i.sampled.Calls() != i.results.Calls()) {
		encoded.Consecutive = &i.sampled.Summary
	}
	return encoded
}

// A reportBuffer has all outcomes that a circuit has not reported. Its size is bounded.
type reportBuffer struct {
	items []item
	// The calls of the current generation since the last regular report, for the rates.
	period item
	// The old outcomes and the completed streams, which count only in the totals.
	old item
}

// itemFor is the item that takes the next outcome. The pointer is valid until itemFor runs again.
func (w *reportBuffer) itemFor(g *grant, k outcome.Kind, rule string, now base.Instant) *item {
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
// which give their meanings. Those of probes stay: only the node knows if a permit is valid.
func (w *reportBuffer) expire(before base.Instant) {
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
		for status, count := range i.clientErrors {
			w.old.countClientErrors(status, count)
		}
		w.old.streams.FirstItems += i.streams.FirstItems
		w.old.streams.Broken += i.streams.Broken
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

// take removes all items. In a regular report, the last of the current generation carries w.period.
func (w *reportBuffer) take(circuit base.Name, report *base.Reporting, generation int64, regular bool) []TakenItem {
	if len(w.items) == 0 && w.old.isEmpty() && w.period.began == 0 {
		return nil
	}
	// Any item can carry the completed streams, which saves an item of their own.
	if len(w.items) > 0 {
		w.items[0].streams.Completed = takeUpTo(&w.old.streams.Completed, maxCount)
	}
	items := append(w.takeOld(), w.items...)
	clear(w.items)
	w.items = w.items[:0]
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
		// The other items get an empty sample, so that no call counts twice for the rates.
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
func (w *reportBuffer) takeOld() (items []item) {
	for old := &w.old; !old.isEmpty() && len(items) < MaxOldItems; {
		part := item{hasSlow: old.hasSlow, lastFailure: outcome.Failure{Reason: old.lastFailure.ReportedReason()}}
		part.calls, part.results = tally{counts: old.calls.takeTotals()}, tally{counts: old.results.takeTotals()}
		part.streams = base.Streams{
			FirstItems: takeUpTo(&old.streams.FirstItems, part.calls.Successes),
			Completed:  takeUpTo(&old.streams.Completed, maxCount),
			Broken:     takeUpTo(&old.streams.Broken, part.results.Failures),
		}
		// The counts by class and the facts cover all old failures. They are sent only if one item
		// has all those failures, or they would exceed the item's own count.
		if old.results.Failures == 0 {
			part.calls.classes, part.results.classes, part.facts = old.calls.classes, old.results.classes, old.facts
		}
		if old.results.Successes == 0 {
			part.clientErrors = old.clientErrors
		}
		old.calls.classes, old.results.classes, old.facts, old.clientErrors = nil, nil, nil, nil
		if old.calls.Total() == 0 && old.streams.Completed == 0 {
			*old = item{}
		}
		items = append(items, part)
	}
	return items
}

func takeUpTo(count *uint64, most uint64) uint64 {
	taken := min(*count, most)
	*count -= taken
	return taken
}

// ensureCapacityFor ends the last item if it cannot take the facts of this failure.
func (w *reportBuffer) ensureCapacityFor(f *outcome.Failure) {
	if count := len(w.items); count > 0 && count < maxItemsWithFacts && !w.items[count-1].facts.HasCapacityFor(f) {
		w.items[count-1].complete = true
	}
}

// record adds outcomes to their item, and returns it.
func (g *Gate) record(granted *grant, o *outcome.Outcome, count uint64, now base.Instant) *item {
	w := &g.buffer
	if g.isOldProbe(granted) {
		granted, o = &grant{generation: granted.generation, epoch: g.current.epoch, permit: granted.permit}, &outcome.Outcome{Kind: outcome.Ignored}
	}
	// Each switch between late and current calls would begin an item, so late ones share w.old.
	late := granted.generation != noGeneration && granted.generation < max(g.current.generation, 1)
	i, rule := &w.old, g.view.ruleOf(o.Class)
	// A late call keeps its generation if it has a permit, or if the dependency has asked for a
	// pause.
	if !g.env.Alone.Load() && granted.epoch == g.current.epoch && (!late || granted.permit != "" || o.RetryAfter > 0) {
		w.ensureCapacityFor(&o.Failure)
		i = w.itemFor(granted, o.Kind, rule, now)
	}
	i.count(o, count, g.report.Order && i != &w.old)
	if o.Kind == outcome.Failed {
		i.rule, g.lastFailedAt = rule, now
		g.keepFailure(i, o)
	}
	if granted.permit != "" {
		g.flushEarly(Urgent)
	} else if g.hasPeriod(granted) && g.isOrdinary(granted) {
		if w.period.began == 0 {
			w.period.began = now
		}
		// For a rate, a client error is a good call.
		if g.isExemptClientError(o) {
			o = &outcome.Outcome{Kind: outcome.Succeeded, WasSlow: o.WasSlow}
		}
		w.period.count(o, count, g.report.Order)
		if o.Kind <= outcome.Failed && g.watchesRate() {
			g.recent.add(o.Kind, count, &g.view.offline, now)
		}
		if limit := g.report.EveryCalls; limit > 0 && w.period.calls.Calls() >= limit {
			g.flushEarly(Regular)
		}
	}
	return i
}

// keepFailure stores the text and the facts of a failure. The item of a standalone client gets no
// text, because no report would ever take it away.
func (g *Gate) keepFailure(i *item, o *outcome.Outcome) {
	g.lastText.Keep(&o.Failure)
	if !g.env.Settings.Standalone {
		i.lastFailure = o.Failure
	}
	if w := &g.buffer; o.Facts != nil && (i == &w.old || len(w.items) <= maxItemsWithFacts) {
		i.facts.Add(&o.Failure, o.DurationMs)
	}
}

// hasPeriod reports whether the call also counts in buffer.period.
func (g *Gate) hasPeriod(granted *grant) bool {
	return granted.generation > 0 && (g.report.Rates || g.report.EveryCalls > 0)
}

// maxAge is the time after which an outcome must not open the circuit.
func (g *Gate) maxAge() time.Duration {
	return max(g.view.offline.Window, 2*g.report.Limit(g.env.Cluster.ReportInterval()))
}

// oldBefore is the time before which outcomes count in the totals only.
func (g *Gate) oldBefore(now base.Instant) base.Instant {
	return max(g.recoveredAt, now.Add(-g.maxAge()))
}
