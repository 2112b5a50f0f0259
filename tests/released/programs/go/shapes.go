package main

import (
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
)

// The value of the dimension `error` whose work returns a GetterResponse.
const returnedResponse = "returned-response"

var errLookup = errors.New("lookup failed")

// The other values of the dimension `error`.
var shapes = map[string]func() error{
	"plain":            func() error { return errors.New("failed") },
	"status-404":       func() error { return status(404) },
	"status-429":       func() error { return &APIError{429, "", http.Header{"Retry-After": {"30"}}} },
	"status-503":       func() error { return status(503) },
	"status-with-code": func() error { return &APIError{StatusCode: 402, Code: "card_declined"} },

	"wrapped-404":          func() error { return &OwnStatus{502, status(404)} },
	"wrapped-503":          func() error { return &OwnStatus{404, status(503)} },
	"sentinel-in-sentence": func() error { return fmt.Errorf("%w: %w", errLookup, status(404)) },
	"sentinel-in-join":     func() error { return errors.Join(errLookup, status(404)) },
	"join-with-cleanup":    func() error { return errors.Join(status(404), errors.New("rollback failed")) },
	"join-with-eof":        func() error { return errors.Join(io.ErrUnexpectedEOF, status(404)) },
	"group-of-404":         func() error { return errors.Join(status(404), status(404)) },
	"group-with-failure":   func() error { return errors.Join(refused(), status(404)) },

	"sqlstate-constraint": func() error { return &PgError{"ERROR", "23505"} },
	"sqlstate-fatal":      func() error { return &PgError{"FATAL", "22023"} },
	"missing-row":         func() error { return fmt.Errorf("user 7: %w", sql.ErrNoRows) },

	"timeout":      func() error { return &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded} },
	"refused":      refused,
	"unknown-host": func() error { return &net.DNSError{Err: "no such host", IsNotFound: true} },
}

func status(code int) error { return &APIError{StatusCode: code} }

func refused() error {
	return &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
}

// An APIError is the answer of a dependency, as an SDK has it.
type APIError struct {
	StatusCode int
	Code       string
	Header     http.Header
}

func (e *APIError) Error() string { return fmt.Sprint("the server answers ", e.StatusCode) }

// An OwnStatus is the program's answer to its own user.
type OwnStatus struct {
	StatusCode int
	cause      error
}

func (e *OwnStatus) Error() string { return http.StatusText(e.StatusCode) }
func (e *OwnStatus) Unwrap() error { return e.cause }

// A PgError is like that of pgx.
type PgError struct{ Severity, Code string }

func (e *PgError) Error() string    { return e.Severity + ": the statement has failed" }
func (e *PgError) SQLState() string { return e.Code }

// A GetterResponse reports each call of its getters.
type GetterResponse struct {
	io.Reader
	caller *caller
}

func (r *GetterResponse) StatusCode() int {
	r.caller.effect("status")
	return http.StatusServiceUnavailable
}

func (r *GetterResponse) Header() http.Header {
	r.caller.effect("headers")
	return http.Header{}
}
