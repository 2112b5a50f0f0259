package brama

import "slices"

const maxFactEntries = 16

// factEntries count the failures of an item by their class and their facts, the newest last.
type factEntries []factEntry

type factEntry struct {
	*facts
	class      string
	failures   uint64
	durationMs uint32
}

func (e factEntries) indexOf(f *failure) int {
	return slices.IndexFunc(e, func(entry factEntry) bool {
		return entry.class == f.class && (entry.facts == f.facts ||
			(entry.equals(f.facts.chainFacts) && slices.EqualFunc(entry.members, f.facts.members, chainFacts.equals)))
	})
}

func (e factEntries) hasRoomFor(f *failure) bool {
	return f.facts == nil || len(e) < maxFactEntries || e.indexOf(f) >= 0
}

func (e *factEntries) add(f *failure, durationMs uint32) {
	entry := factEntry{f.facts, f.class, 1, durationMs}
	if index := e.indexOf(f); index >= 0 {
		entry.failures += (*e)[index].failures
		*e = slices.Delete(*e, index, index+1)
	}
	if len(*e) < maxFactEntries {
		*e = append(*e, entry)
	}
}

// encode takes the classes for which the item had room. Other failures count without a class.
func (e factEntries) encode(classes map[string]uint64) (encoded []failureFacts) {
	for _, entry := range e {
		next := failureFacts{Failures: entry.failures, errorFacts: entry.encode(), DurationMs: entry.durationMs}
		if classes[entry.class] > 0 {
			next.Class = entry.class
		}
		encoded = append(encoded, next)
	}
	return encoded
}

func (f *facts) encode() errorFacts {
	encoded := f.chainFacts.encode()
	for _, member := range f.members {
		encoded.Members = append(encoded.Members, member.encode())
	}
	return encoded
}

func (f chainFacts) encode() errorFacts {
	encoded := errorFacts{
		Status: f.status, Codes: slices.DeleteFunc(f.codes[:], func(code string) bool { return code == "" }),
		SQLState: f.sqlstate, Types: f.types.names(), Number: f.number, Timeout: f.timeout, Network: f.network,
	}
	if ms := f.retry.after.Milliseconds(); f.retry.isStated {
		encoded.RetryAfterMs = &ms
	}
	return encoded
}
