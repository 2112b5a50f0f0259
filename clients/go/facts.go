package brama

import (
	"cmp"
	"errors"
	"io"
	"net"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	maxCodes = 4
	// The errors and their parts that one search reads. A tree of errors can have a cycle.
	maxSearched = 256
)

var codeForm = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_.-]{0,63}$`)

// facts are what the dependency has said with a failure: "Facts" in docs/internals/protocol.md.
type facts struct {
	status           int
	codes            codeList
	timeout, network bool
	retry            retryTime
}

// A retryTime can be 0 and still be stated.
type retryTime struct {
	after    time.Duration
	isStated bool
}

// A codeList has its empty places at the end.
type codeList [maxCodes]string

func (l *codeList) add(codes ...string) {
	for _, code := range codes {
		if free := slices.Index(l[:], ""); free >= 0 && !slices.Contains(l[:], code) && codeForm.MatchString(code) {
			l[free] = strings.Clone(code) // It can be a part of a large body.
		}
	}
}

// A statement is what one error says, or an error together with its causes.
type statement struct {
	status int
	codes  codeList
	retry  retryTime
	// The plain name of the type that has the status.
	typeName string
	// It has a code of gRPC or Connect, which takes the place of a status.
	isRPC bool
}

func (s *statement) isAnswer() bool { return s.status != 0 || s.isRPC }

// around combines the statement of an error with that of its cause. The innermost answer is that of
// the dependency. But SDKs spread one answer over several errors, with the same status or none.
func (s *statement) around(inner statement) statement {
	if !inner.isAnswer() || (s.status != 0 && s.status == inner.status) {
		inner.codes.add(s.codes[:]...)
		inner.status, inner.typeName, inner.isRPC = s.status, cmp.Or(inner.typeName, s.typeName), s.isRPC
	} else if s.isAnswer() {
		return inner
	}
	inner.retry = cmp.Or(inner.retry, s.retry)
	return inner
}

// A search reads a tree of errors. Unlike findings, it decides no class.
type search struct {
	timeout, network bool
	// A connection or a body has ended. An empty body causes that, too.
	eof   bool
	steps int
}

// factsOf returns nil if the facts say no more than the class, which the client has derived.
func factsOf(err error, found *findings, class string, reasons Reasons) *facts {
	if err = withoutWrappers(err); class == classTimeout || found.frozen != nil || reflect.TypeOf(err) == plainType {
		return nil
	}
	var s search
	var said statement
	if response := found.ofTransport; response == nil {
		said = s.visit(err)
	} else if isStatus(response.StatusCode) {
		said = statement{status: response.StatusCode, retry: retryOfHeader(response.Header)}
	}
	if !said.isAnswer() && found.grpcClass != "" {
		said.codes = codeList{found.grpcClass} // A wrapper has kept only its text.
	}
	if said.typeName != "" {
		said.codes[maxCodes-1] = ""
		said.codes.add(said.typeName)
	}
	if reasons == ReasonsType {
		said.codes = codeList{}
	}
	network := s.network && (said.status != 0 || said.codes[0] != "")
	repeatsClass := (said.status == 0 || statusClasses[said.status] == class) && (said.codes[0] == "" || said.codes == codeList{class})
	if repeatsClass && !s.timeout && !network && !said.retry.isStated {
		return nil
	}
	return &facts{said.status, said.codes, s.timeout, s.network, said.retry}
}

// involvesDependency reports whether an error has an answer, a timeout or an error of the network.
func involvesDependency(err error) bool {
	var s search
	said := s.visit(err)
	return said.isAnswer() || s.timeout || s.network || s.eof
}

// withoutWrappers skips the errors of fmt.Errorf, which alone can form no cycle.
func withoutWrappers(err error) error {
	for reflect.TypeOf(err) == wrapperType {
		err = errors.Unwrap(err)
	}
	return err
}

func (s *search) step() bool {
	s.steps++
	return s.steps <= maxSearched
}

func (s *search) visit(err error) statement {
	if err = withoutWrappers(err); err == nil || reflect.TypeOf(err) == plainType || !s.step() {
		s.eof = s.eof || err == io.EOF || err == io.ErrUnexpectedEOF
		return statement{}
	}
	return s.visitForeign(err)
}

func (s *search) visitForeign(err error) (said statement) {
	defer func() { _ = recover() }() // A method of err has panicked. The facts so far still count.
	said, cause := s.readError(err)
	var inner statement
	switch wrapper := err.(type) {
	case interface{ Unwrap() []error }:
		inner = s.visitGroup(wrapper.Unwrap(), reflect.TypeOf(err) == sentenceType)
	case interface{ WrappedErrors() []error }:
		inner = s.visitGroup(wrapper.WrappedErrors(), false)
	case interface{ Unwrap() error }:
		inner = s.visit(wrapper.Unwrap())
	default:
		inner = s.visit(cause)
	}
	said = said.around(inner)
	if timed, ok := err.(interface{ Timeout() bool }); ok && timed.Timeout() {
		s.timeout = true
	} else if isOfNetwork(err) && !inner.isAnswer() {
		s.network = true
	}
	return said
}

// visitGroup takes the highest status of independent errors, so that a 404 hides no 503. In a
// sentence, each error is the cause of the one before it.
func (s *search) visitGroup(members []error, isSentence bool) (said statement) {
	for _, member := range members[:min(len(members), maxSearched)] {
		if next := s.visit(member); isSentence || !said.isAnswer() {
			said = said.around(next)
		} else if next.status > said.status {
			said = next
		}
	}
	return said
}

func isOfNetwork(err error) bool {
	switch known := err.(type) {
	case *net.OpError, *net.DNSError:
		return true
	case *url.Error:
		return known.Op != "parse"
	case syscall.Errno:
		return known == syscall.ECONNREFUSED || known == syscall.ECONNRESET
	}
	return false
}
