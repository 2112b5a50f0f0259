package outcome

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"slices"
	"syscall"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
)

// An errorTree is an error of facts.json. In Go, an error that is being handled leaves no trace.
type errorTree struct {
	Kind, Code, SQLState string
	Severity             string
	Status               int
	RetryAfterMs         int `json:"retry_after_ms"`
	Cause                *errorTree
	Members              []*errorTree
}

type vectorError struct {
	StatusCode, RetryAfterMs int
	Code                     any
	SQLState, Severity       string
	Cause                    error
}

func (*vectorError) Error() string { return "an error" }

// A vectorRejection takes the place of brama.RejectedError.
type vectorRejection struct{ error }

type rpcCode int

var rpcCodes = []string{"OK", "NOT_FOUND", "UNAVAILABLE"}

func (c rpcCode) String() string { return rpcCodes[c] }

func (e *errorTree) build() error {
	if e == nil {
		return nil
	}
	switch cause := e.Cause.build(); e.Kind {
	case "plain":
		return fmt.Errorf("plain: %w", cause)
	case "http", "sql":
		return &vectorError{StatusCode: e.Status, RetryAfterMs: e.RetryAfterMs, Code: e.Code,
			SQLState: e.SQLState, Severity: e.Severity, Cause: cause}
	case "grpc":
		return &vectorError{Code: rpcCode(slices.Index(rpcCodes, e.Code)), Cause: cause}
	case "timeout":
		return os.ErrDeadlineExceeded
	case "network":
		return &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	case "cancelled":
		return context.Canceled
	case "rejected":
		return &vectorRejection{}
	case "group":
		var members []error
		for _, member := range e.Members {
			members = append(members, member.build())
		}
		return errors.Join(members...)
	}
	panic("there is no kind " + e.Kind)
}

func removeTypes(f *base.ErrorFacts) {
	f.Types, f.Codes = nil, slices.DeleteFunc(f.Codes, func(code string) bool { return code == "vectorError" })
	for index := range f.Members {
		removeTypes(&f.Members[index])
	}
}

func TestFactsFollowTheSharedVectors(t *testing.T) {
	defer Recognize(publicErrors)
	Recognize(OwnErrors{Rejection: reflect.TypeFor[*vectorRejection]()})
	text, err := os.ReadFile("../../../../tests/conformance/facts.json")
	must(t, err)
	var vectors []struct {
		Name  string
		Error errorTree
		Facts base.ErrorFacts
	}
	must(t, json.Unmarshal(text, &vectors))
	for _, vector := range vectors {
		t.Run(vector.Name, func(t *testing.T) {
			found := new(findings).search(vector.Error.build())
			encoded := found.encode()
			removeTypes(&encoded)
			equal(t, string(base.Encode(encoded)), string(base.Encode(vector.Facts)))
		})
	}
}
