package outcome

import (
	"reflect"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// OwnErrors describe the error types of the public API. Those are defined in package brama, which
// this package cannot import.
type OwnErrors struct {
	// Failure and Rejection are the pointer types of brama.Failure and brama.RejectedError.
	Failure, Rejection reflect.Type
	// ReadFailure and ReadRejection get only errors of their type. They can panic for a nil
	// pointer.
	ReadFailure   func(error) (reason, class string, retryAfter time.Duration)
	ReadRejection func(error) (circuit base.Name)
}

var publicErrors OwnErrors

// Recognize makes the types known to all classifiers. It must precede their use, as in an init
// function, because the shapes of types are cached for the whole process.
func Recognize(types OwnErrors) { publicErrors = types }
