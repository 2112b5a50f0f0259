package outcome

import (
	"slices"

	"brama.example/brama.git/clients/go/internal/base"
)

const maxFactEntries = 16

// FactEntries count the failures of an item by their class and their facts, the newest last.
type FactEntries []factEntry

type factEntry struct {
	*Facts
	class      string
	failures   uint64
	durationMs uint32
}

func (e FactEntries) indexOf(f *Failure) int {
	return slices.IndexFunc(e, func(entry factEntry) bool {
		return entry.class == f.Class && (entry.Facts == f.Facts ||
			(entry.equals(f.Facts.chainFacts) && slices.EqualFunc(entry.members, f.Facts.members, chainFacts.equals)))
	})
}

// HasCapacityFor reports whether Add would count the facts of the failure, or it has none.
func (e FactEntries) HasCapacityFor(f *Failure) bool {
	return f.Facts == nil || len(e) < maxFactEntries || e.indexOf(f) >= 0
}

// Add counts a failure that has facts. It drops new facts if all entries are taken.
func (e *FactEntries) Add(f *Failure, durationMs uint32) {
	e.put(factEntry{f.Facts, f.Class, 1, durationMs})
}

// AddAll is Add for the entries of another item. classes are those for which that had room.
func (e *FactEntries) AddAll(other FactEntries, classes map[string]uint64) {
	for _, entry := range other {
		if classes[entry.class] == 0 {
			entry.class = ""
		}
		e.put(entry)
	}
}

func (e *FactEntries) put(entry factEntry) {
	if index := e.indexOf(&Failure{Class: entry.class, Facts: entry.Facts}); index >= 0 {
		entry.failures += (*e)[index].failures
		*e = slices.Delete(*e, index, index+1)
	}
	if len(*e) < maxFactEntries {
		*e = append(*e, entry)
	}
}

// Encode takes the classes for which the item had room. Other failures count without a class.
func (e FactEntries) Encode(classes map[string]uint64) (encoded []base.FailureFacts) {
	for _, entry := range e {
		next := base.FailureFacts{Failures: entry.failures, ErrorFacts: entry.encode(), DurationMs: entry.durationMs}
		if classes[entry.class] > 0 {
			next.Class = entry.class
		}
		encoded = append(encoded, next)
	}
	return encoded
}

func (f *Facts) encode() base.ErrorFacts {
	encoded := f.chainFacts.encode()
	for _, member := range f.members {
		encoded.Members = append(encoded.Members, member.encode())
	}
	return encoded
}

func (f chainFacts) encode() base.ErrorFacts {
	encoded := base.ErrorFacts{
		Status: f.status, Codes: slices.DeleteFunc(f.codes[:], func(code string) bool { return code == "" }),
		SQLState: f.sqlstate, Types: f.types.names(), Number: f.number,
		Fatal: f.fatal, Timeout: f.timeout, Network: f.network,
	}
	if ms := f.retry.after.Milliseconds(); f.retry.isStated {
		encoded.RetryAfterMs = &ms
	}
	return encoded
}
