package base

import (
	"errors"
	"fmt"
)

// Package brama exports these values, and documents them.
var (
	ErrRejected = errors.New("brama: the circuit rejected the call")
	ErrConfig   = errors.New("brama: invalid configuration")
	ErrClosed   = errors.New("brama: the client is closed")
	ErrDropped  = errors.New("brama: outcomes were dropped")
)

// ConfigError returns an error that matches ErrConfig.
func ConfigError(format string, arguments ...any) error {
	return fmt.Errorf("%w: %w", ErrConfig, fmt.Errorf(format, arguments...))
}
