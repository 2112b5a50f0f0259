package brama

import (
	"errors"
	"fmt"
)

// Package brama exports these values, and documents them.
var (
	errRejected = errors.New("brama: the circuit rejected the call")
	errConfig   = errors.New("brama: invalid configuration")
	errClosed   = errors.New("brama: the client is closed")
	errDropped  = errors.New("brama: outcomes were dropped")
)

// configError returns an error that matches ErrConfig.
func configError(format string, arguments ...any) error {
	return fmt.Errorf("%w: %w", errConfig, fmt.Errorf(format, arguments...))
}
