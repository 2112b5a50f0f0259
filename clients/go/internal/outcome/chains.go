package outcome

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"reflect"
	"slices"
	"syscall"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file flattens an error into chains, one for each path from the returned error to an
// innermost one. The facts of a failure are read from these chains.

// The errors and their parts that one search reads. A tree of errors can have a cycle.
const maxSearched = 1024

// A factSearch turns a tree of errors into chains. Unlike findings, it decides no class.
type factSearch struct {
	hasGroup bool
	// A connection or a body has ended. An empty body causes that, too.
	eof   bool
	steps int
	// The search is only for refusals. Outside a database's errors, it reads only causes.
	isForRefusals bool
	refusals      refusals
}

// involvesDependency reports whether an error has a status, a timeout or an error of the network.
func involvesDependency(err error) bool {
	var s factSearch
	chains := s.visit(err)
	return s.eof || slices.ContainsFunc(chains, func(said statement) bool {
		return said.hasStatus() || said.timeout || said.network
	})
}

// withoutWrappers skips the errors of fmt.Errorf, which alone can form no cycle.
func withoutWrappers(err error) error {
	for reflect.TypeOf(err) == wrapperType {
		err = errors.Unwrap(err)
	}
	return err
}

func (s *factSearch) step() bool {
	s.steps++
	return !s.isExhausted()
}

func (s *factSearch) isExhausted() bool { return s.steps > maxSearched }

// visit returns one statement for each chain of err, and at least one.
func (s *factSearch) visit(err error) []statement {
	if err = withoutWrappers(err); err == nil || !s.step() {
		return []statement{{}}
	} else if reflect.TypeOf(err) != plainType {
		return s.visitForeign(err)
	}
	s.eof = s.eof || err == io.EOF || err == io.ErrUnexpectedEOF
	said := statement{names: namesOf(err), isAborted: err == context.Canceled || err == base.ErrRejected}
	if known := sentinelFacts(err.Error()); known != nil {
		said.chainFacts = known.chainFacts
	}
	return []statement{said}
}

func (s *factSearch) visitForeign(err error) (chains []statement) {
	if reflect.TypeOf(err) == publicErrors.Rejection {
		return []statement{{isAborted: true}}
	}
	r := reading{search: s, names: namesOf(err)}
	defer func() {
		if recover() != nil && chains == nil {
			chains = []statement{r.statement} // A method has panicked. The facts so far still count.
		}
	}()
	r.readError(err)
	earlier := s.refusals.count
	chains = s.visitCauses(err, &r)
	s.refusals.note(err, &r.statement, s.refusals.count > earlier)
	for index := range chains {
		chains[index] = r.around(chains[index])
	}
	timed, ok := err.(interface{ Timeout() bool })
	isTimeout := ok && timed.Timeout()
	for index := range chains {
		if said := &chains[index]; isTimeout {
			said.timeout = true
		} else if isOfNetwork(err, said.isAnswer()) {
			said.network = true
		}
	}
	return chains
}

func (s *factSearch) visitCauses(err error, r *reading) []statement {
	if len(r.items) > 0 {
		s.hasGroup = true
		return r.items
	} else if len(r.innerErrors) > 0 {
		return s.visitMembers(r.innerErrors)
	}
	switch wrapper := err.(type) {
	case interface{ Unwrap() []error }:
		if reflect.TypeOf(err) == sentenceType {
			return s.visitSentence(wrapper.Unwrap())
		}
		return s.visitGroup(wrapper.Unwrap())
	case interface{ WrappedErrors() []error }:
		return s.visitGroup(wrapper.WrappedErrors())
	case interface{ Unwrap() error }:
		return s.visit(wrapper.Unwrap())
	}
	return s.visit(r.cause)
}

// visitGroup leaves out the labels before the answer of a service, such as ErrLookup in
// errors.Join(ErrLookup, apiError). A plain error after the answer can be that of a clean-up.
func (s *factSearch) visitGroup(members []error) []statement {
	labels := slices.IndexFunc(members, func(member error) bool { return !canBeLabel(member) })
	if labels <= 0 {
		return s.visitMembers(members)
	}
	chains := s.visitMembers(members[labels:])
	if first := &chains[0]; first.hasStatus() || first.codes[0] != "" || first.retry.isStated {
		return chains
	}
	s.hasGroup = true
	return append(s.visitMembers(members[:labels]), chains...)
}

// canBeLabel reports whether an error is a mere text, and not the end of a connection.
func canBeLabel(err error) bool {
	if err = withoutWrappers(err); err == nil || err == io.EOF || err == io.ErrUnexpectedEOF {
		return false
	}
	t := reflect.TypeOf(err)
	isConstant := t.Kind() == reflect.String && t.NumMethod() == 1 && shapeOf(t).driver == 0
	// The last one is the type of errors.New in github.com/pkg/errors.
	return t == plainType || isConstant || qualifiedName(t) == "errors.fundamental"
}

func (s *factSearch) visitMembers(members []error) (chains []statement) {
	for _, member := range members {
		if member != nil && !s.isExhausted() {
			chains = append(chains, s.visit(member)...)
		}
	}
	if s.hasGroup = s.hasGroup || len(members) > 1; chains == nil {
		return []statement{{}}
	}
	return chains
}

// visitSentence takes each error of fmt.Errorf for the cause of the one before it. So a label such
// as ErrPayment is no failure of its own.
func (s *factSearch) visitSentence(parts []error) []statement {
	chains := []statement{{}}
	for _, part := range parts {
		var longer []statement
		for _, cause := range s.visit(part) {
			for index := 0; index < len(chains) && (index == 0 || s.step()); index++ {
				outer := chains[index]
				if cause.types != "" {
					outer.types = "" // A cache miss says nothing about the database's error after it.
				}
				longer = append(longer, outer.around(cause))
			}
		}
		chains = longer
	}
	return chains
}

func isOfNetwork(err error, wrapsAnswer bool) bool {
	switch known := err.(type) {
	case *net.OpError, *net.DNSError:
		return true
	case *url.Error:
		// An http.Client wraps each error of its RoundTripper, which can be an answer.
		return known.Op != "parse" && !wrapsAnswer
	case syscall.Errno:
		return known == syscall.ECONNREFUSED || known == syscall.ECONNRESET
	}
	return false
}
