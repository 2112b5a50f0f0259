package outcome

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"time"
)

const (
	maxCodes   = 4
	maxMembers = 8
)

// isCode reports whether the text has the form [A-Za-z][A-Za-z0-9_.-]{0,63}.
func isCode(text string) bool {
	const letters = capitals + "abcdefghijklmnopqrstuvwxyz"
	return text != "" && len(text) <= 64 && strings.IndexByte(letters, text[0]) >= 0 && strings.TrimLeft(text, letters+"0123456789_.-") == ""
}

// Facts are what the dependency has said with a failure: "Facts" in docs/internals/protocol.md.
// They never change, so failures can share them.
type Facts struct {
	// A group has only members, so its chainFacts are empty.
	chainFacts
	members []chainFacts
}

var timeoutFacts = &Facts{timeout: true}

// chainFacts are the facts of an error with its causes.
type chainFacts struct {
	status, number   int
	codes            codeList
	sqlstate         string
	types            typeList
	fatal            bool
	timeout, network bool
	retry            retryTime
}

// equals ignores the length of the time to retry.
func (f chainFacts) equals(other chainFacts) bool {
	f.retry.after = other.retry.after
	return f == other
}

// repeats reports whether the facts say no more than the class.
func (f chainFacts) repeats(class string) bool {
	if f.isClientError() {
		return false // By its class alone, it would be a failure that the program has stated.
	}
	if statusClasses[f.status] == class {
		f.status = 0
	}
	if f.codes == (codeList{class}) {
		f.codes = codeList{}
	}
	return f == chainFacts{}
}

// A retryTime can be 0 and still be stated.
type retryTime struct {
	after    time.Duration
	isStated bool
}

// A codeList has its empty entries at the end.
type codeList [maxCodes]string

func (l *codeList) add(codes ...string) {
	for _, code := range codes {
		if free := slices.Index(l[:], ""); free >= 0 && isCode(code) && !slices.Contains(l[:], code) {
			l[free] = strings.Clone(code) // It can be a part of a large body.
		}
	}
}

// A statement is what one error says, or an error together with its causes.
type statement struct {
	chainFacts
	// The plain name of the type that has the status.
	typeName string
	names    chainNames
	// The error has a code of gRPC or Connect, which takes the place of a status.
	isRPC bool
	// The error is a cancellation or a rejection, and so says nothing about the dependency.
	isAborted bool
}

func (s *statement) hasStatus() bool { return s.status != 0 || s.isRPC }

func (s *statement) isAnswer() bool { return s.hasStatus() || s.sqlstate != "" }

// around combines the statement of an error with that of its cause. The innermost answer is that of
// the dependency. But SDKs spread one answer over several errors, with the same status or none.
func (s *statement) around(inner statement) statement {
	inner.names = s.names.around(inner.names)
	inner.timeout, inner.network = inner.timeout || s.timeout, inner.network || s.network
	inner.number, inner.fatal = cmp.Or(inner.number, s.number), inner.fatal || s.fatal
	if !inner.hasStatus() {
		inner.types = inner.types.with(s.types)
	}
	if !inner.isAnswer() || (s.status != 0 && s.status == inner.status) {
		inner.codes.add(s.codes[:]...)
		inner.status, inner.typeName, inner.isRPC = s.status, cmp.Or(inner.typeName, s.typeName), s.isRPC
		inner.sqlstate = cmp.Or(inner.sqlstate, s.sqlstate)
	} else if s.isAnswer() {
		return inner
	}
	inner.retry = cmp.Or(inner.retry, s.retry)
	return inner
}

// reported is the part of a whole chain's statement that the cluster gets.
func (s *statement) reported() chainFacts {
	f := s.chainFacts
	if s.hasStatus() {
		f.types, f.number = "", 0
	}
	if s.typeName != "" {
		f.codes[maxCodes-1] = ""
		f.codes.add(s.typeName)
	}
	return f
}

// factsOf returns nil if the class, which the client has derived, is enough for the cluster.
// With report.load, facts that repeat the class still carry the duration of the call.
func factsOf(err error, found *findings, class string, reportsLoad bool) *Facts {
	if class == ClassTimeout || found.frozen != nil {
		return nil
	}
	// The text of a plain error can still be a status of gRPC.
	if err = withoutWrappers(err); reflect.TypeOf(err) == plainType && found.grpcClass == "" {
		return sentinelFacts(err.Error())
	}
	var f Facts
	if response := found.ofTransport; response == nil {
		f = found.search(err)
	} else if isStatus(response.StatusCode) {
		f.status, f.retry = response.StatusCode, retryOfHeader(response.Header)
	}
	if f.members == nil && (f.chainFacts == chainFacts{network: f.network} || (!reportsLoad && f.repeats(class))) {
		return nil
	}
	return &Facts{f.chainFacts, f.members}
}

// search finds the facts of err. It also keeps what the reason needs, so that each getter runs once.
func (f *findings) search(err error) Facts {
	var s factSearch
	chains := s.visit(err)
	// A wrapper can keep only the text of a gRPC status.
	if said := &chains[0]; !s.hasGroup && !said.isAnswer() && f.grpcClass != "" {
		said.codes, said.isRPC = codeList{f.grpcClass}, true
	}
	if f.refusals, f.deciding = s.refusals, f.decidingChain(chains); !s.hasGroup {
		return Facts{chainFacts: chains[0].reported()}
	}
	members := distinctMembers(chains, s.isExhausted())
	if len(members) == 1 {
		return Facts{chainFacts: members[0]}
	}
	return Facts{members: members}
}

// distinctMembers ends with an empty member, which means a failure, if any member is missing.
func distinctMembers(chains []statement, isPartial bool) (members []chainFacts) {
	for _, said := range chains {
		next := said.reported()
		switch index := slices.IndexFunc(members, next.equals); {
		case said.isAborted:
		case index >= 0:
			members[index].retry.after = max(members[index].retry.after, next.retry.after)
		case len(members) < maxMembers:
			members = append(members, next)
		default:
			isPartial = true
		}
	}
	if isPartial {
		members = slices.DeleteFunc(members, chainFacts{}.equals)
		members = append(members[:min(len(members), maxMembers-1)], chainFacts{})
	}
	return members
}
