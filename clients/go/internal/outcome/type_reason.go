package outcome

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// This file builds the default reason of a failure from the error's type and codes. It leaves out
// the error's message, which could contain private data. See "Reasons" in
// docs/internals/protocol.md.

const (
	statusErrorName = "brama.StatusError"
	plainReason     = "error"
	deadlineName    = "context.DeadlineExceeded"
)

// The standard library has only the texts of these numbers.
var errnoNames = map[syscall.Errno]string{
	syscall.EACCES: "EACCES", syscall.EADDRINUSE: "EADDRINUSE", syscall.EADDRNOTAVAIL: "EADDRNOTAVAIL",
	syscall.EAGAIN: "EAGAIN", syscall.ECONNABORTED: "ECONNABORTED", syscall.ECONNREFUSED: "ECONNREFUSED",
	syscall.ECONNRESET: "ECONNRESET", syscall.EHOSTDOWN: "EHOSTDOWN", syscall.EHOSTUNREACH: "EHOSTUNREACH",
	syscall.EINVAL: "EINVAL", syscall.EIO: "EIO", syscall.EMFILE: "EMFILE", syscall.ENETDOWN: "ENETDOWN",
	syscall.ENETRESET: "ENETRESET", syscall.ENETUNREACH: "ENETUNREACH", syscall.ENFILE: "ENFILE",
	syscall.ENOBUFS: "ENOBUFS", syscall.ENOENT: "ENOENT", syscall.ENOMEM: "ENOMEM", syscall.ENOSPC: "ENOSPC",
	syscall.ENOTCONN: "ENOTCONN", syscall.EPERM: "EPERM", syscall.EPIPE: "EPIPE", syscall.EROFS: "EROFS",
	syscall.ESTALE: "ESTALE", syscall.ETIMEDOUT: "ETIMEDOUT",
}

// failureSentinels are known by their whole texts. Unlike sentinels, they give no facts.
var failureSentinels = map[string]string{
	redisPoolTimeout:          "redis.ErrPoolTimeout",
	"redis: client is closed": "redis.ErrClosed",
	"driver: bad connection":  "driver.ErrBadConn",
	"invalid connection":      "mysql.ErrInvalidConn",
}

// chainNames are what a reason says about a chain beside its facts.
type chainNames struct {
	// The first exported type, and the last type or sentinel that says something.
	outer, inner string
	errno        syscall.Errno
	// What the reason says if neither type does.
	fallback string
}

// namesOf leaves out the causes of err.
func namesOf(err error) chainNames {
	names := chainNames{inner: sentinelName(err)}
	if t := reflect.TypeOf(err); t != publicErrors.Failure && t != plainType {
		shape := shapeOf(t)
		names.outer = shape.exportedName
		names.errno, _ = err.(syscall.Errno)
		// The private types of these packages, and of github.com/pkg/errors, only carry a text.
		name := shape.qualifiedName
		if names.outer != "" || !(strings.HasPrefix(name, "errors.") || strings.HasPrefix(name, "fmt.")) {
			names.inner = cmp.Or(names.inner, names.outer, name)
		}
	}
	return names
}

func (n chainNames) around(cause chainNames) chainNames {
	return chainNames{outer: cmp.Or(n.outer, cause.outer), inner: cmp.Or(cause.inner, n.inner), errno: cmp.Or(cause.errno, n.errno)}
}

// sentinelName returns "" for any other error.
func sentinelName(err error) string {
	switch err {
	case context.DeadlineExceeded:
		return deadlineName
	case os.ErrDeadlineExceeded:
		return "os.ErrDeadlineExceeded"
	case io.EOF:
		return "io.EOF"
	case io.ErrUnexpectedEOF:
		return "io.ErrUnexpectedEOF"
	case net.ErrClosed:
		return "net.ErrClosed"
	}
	if reflect.TypeOf(err) != plainType || !canBeKnown(err.Error()) {
		return ""
	} else if known := sentinelFacts(err.Error()); known != nil {
		return string(known.types)
	}
	return failureSentinels[err.Error()]
}

// A lazyReason has the parts of a reason, such as "url.Error: ECONNREFUSED". Few reasons are ever
// read, so the text is built on demand. That runs no code of the program.
type lazyReason interface{ reason() string }

// typeReason returns either the reason or its parts. class serves if no type says anything.
func (f *findings) typeReason(err error, class string) (string, lazyReason) {
	fallback := cmp.Or(f.grpcClass, class, plainReason)
	switch err = withoutWrappers(err); {
	case f.typeName == statusErrorName && isStatus(f.response) && !f.timeout:
		return StatusText(f.response), nil
	case reflect.TypeOf(err) == plainType:
		return cmp.Or(sentinelName(err), fallback), nil
	case err == context.DeadlineExceeded:
		return ClassTimeout, nil
	case f.frozen != nil:
		return "", f.frozen
	case f.deciding == nil:
		f.search(err)
	}
	f.deciding.names.fallback = fallback
	return "", f.deciding
}

func (e *frozenError) reason() string {
	var said statement
	for link := error(&e.request); link != nil; link = errors.Unwrap(link) {
		said.names = said.names.around(namesOf(link))
	}
	return said.reason()
}

func (s *statement) reason() string {
	if s.names.outer == "" && s.names.inner == deadlineName {
		return ClassTimeout
	}
	name := cmp.Or(s.names.outer, s.names.inner, s.names.fallback)
	if parts := s.parts(name); len(parts) > 0 {
		return name + ": " + strings.Join(parts, ", ")
	}
	return name
}

// parts are what follows the name of the type in a reason.
func (s *statement) parts(name string) (parts []string) {
	facts := s.reported()
	if facts.status != 0 {
		parts = append(parts, "HTTP status "+statusClasses[facts.status])
	}
	if facts.sqlstate != "" {
		parts = append(parts, "SQLSTATE "+facts.sqlstate)
	}
	if facts.number != 0 {
		parts = append(parts, "error "+strconv.Itoa(facts.number))
	}
	plain := name[strings.IndexByte(name, '.')+1:]
	if index := slices.IndexFunc(facts.codes[:], func(code string) bool { return code != "" && code != plain }); index >= 0 {
		parts = append(parts, facts.codes[index])
	}
	if symbol, isKnown := errnoNames[s.names.errno]; isKnown {
		parts = append(parts, symbol)
	} else if s.names.errno != 0 {
		parts = append(parts, "errno "+strconv.Itoa(int(s.names.errno)))
	}
	if len(parts) == 0 && s.names.inner != "" && s.names.inner != name {
		parts = append(parts, "caused by "+s.names.inner)
	}
	return parts
}

// decidingChain picks the member of a group that gives the class, in the order of derivedClass.
func (f *findings) decidingChain(chains []statement) *statement {
	if len(chains) == 1 {
		return &chains[0]
	}
	for _, decides := range [...]func(statement) bool{
		func(s statement) bool { return s.timeout },
		func(s statement) bool { return f.status != 0 && s.status == f.status },
		func(s statement) bool { return f.grpcClass != "" && s.isRPC },
		func(s statement) bool { return s.names.outer != "" },
		func(s statement) bool { return s.names.inner != "" || s.isAnswer() },
	} {
		if index := slices.IndexFunc(chains, decides); index >= 0 {
			return &chains[index]
		}
	}
	return &chains[0]
}
