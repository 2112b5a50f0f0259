package brama

import (
	"reflect"
	"time"
)

// ownErrors describe the error types of the public API. Those are defined in package brama, which
// this package cannot import.
type ownErrors struct {
	// Failure and Rejection are the pointer types of brama.Failure and brama.RejectedError.
	Failure, Rejection reflect.Type
	// ReadFailure and ReadRejection get only errors of their type. They can panic for a nil pointer.
	ReadFailure   func(error) (class string, retryAfter time.Duration)
	ReadRejection func(error) (circuit name)
}

var publicErrors ownErrors

// recognize makes the types known to all classifiers. It must precede their use, as in an init
// function, because the shapes of types are cached for the whole process.
func recognize(types ownErrors) { publicErrors = types }
