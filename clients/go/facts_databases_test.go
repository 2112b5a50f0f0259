package brama

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
)

// These types have the shapes of drivers that tests/integrations/sdks lacks.
type (
	pqError struct {
		error
		Severity, Code string
	}
	mysqlError struct {
		error
		Number   uint16
		SQLState [5]byte
	}
	mattnError struct {
		error
		Code, ExtendedCode int
	}
	moderncError struct {
		error
		code int
	}
	WriteError struct {
		error
		Code int
	}
	bulkError      struct{ WriteError }
	writeException struct {
		error
		WriteConcernError *WriteError
		WriteErrors       []bulkError
	}
	transactionError struct {
		error
		ErrorCode           string
		CancellationReasons []struct{ Code string }
	}
	redisError string
)

func (e redisError) Error() string { return string(e) }
func (redisError) RedisError()     {}

func TestTheAnswersOfDatabasesAreFacts(t *testing.T) {
	duplicate := bulkError{WriteError{errBoom, 11000}}
	duplicates := "{types:[bulkError,WriteError,writeException],number:11000}"
	for _, c := range []struct {
		err   error
		facts string
	}{
		{&pqError{errBoom, "ERROR", "P0001"}, "{sqlstate:P0001,types:[pqError]}"},
		{transactionError{errBoom, "23505", nil}, "{types:[transactionError]}"},
		{&mysqlError{errBoom, 1062, [5]byte([]byte("23000"))}, "{sqlstate:23000,types:[mysqlError],number:1062}"},
		{&mysqlError{errBoom, 1040, [5]byte{}}, "{types:[mysqlError],number:1040}"},
		{mattnError{errBoom, 19, 2067}, "{types:[mattnError],number:2067}"},
		{&Failure{Err: &moderncError{errBoom, 2067}}, "{types:[moderncError],number:2067}"},
		{writeException{errBoom, nil, slices.Repeat([]bulkError{duplicate}, 2048)}, duplicates},
		{
			writeException{errBoom, &WriteError{errBoom, 64}, []bulkError{duplicate}},
			"{members:[{types:[WriteError,writeException],number:64}," + duplicates + "]}",
		},
		{
			transactionError{errBoom, "Canceled", []struct{ Code string }{{"None"}, {"ThrottlingError"}}},
			"{codes:[ThrottlingError,Canceled],types:[transactionError]}",
		},
		{redisError("WRONGTYPE Operation against a key"), "{codes:[WRONGTYPE],types:[redisError]}"},
		{redisError("alice has no cart"), "{types:[redisError]}"},
		{redisError("redis: nil"), "{types:[redis.Nil]}"},
		{fmt.Errorf("user: %w", sql.ErrNoRows), "{types:[sql.ErrNoRows]}"},
		{errors.New("record not found in DNS"), ""},
		{LedgerError{404, sql.ErrNoRows}, "{status:404,codes:[LedgerError]}"},

		{fmt.Errorf("%w: %w", errBoom, sql.ErrNoRows), "{types:[sql.ErrNoRows]}"},
		{fmt.Errorf("%w: %w", redisError("redis: nil"), mattnError{errBoom, 14, 14}), "{types:[mattnError],number:14}"},
		{errors.Join(errBoom, sql.ErrNoRows), "{members:[{},{types:[sql.ErrNoRows]}]}"},
		{fmt.Errorf("%w: %w", errors.Join(errBoom, sql.ErrNoRows), errBoom), "{members:[{},{types:[sql.ErrNoRows]}]}"},
		{errors.Join(slices.Repeat([]error{sql.ErrNoRows}, 2048)...), "{members:[{types:[sql.ErrNoRows]},{}]}"},
	} {
		found := ""
		for _, entry := range reportedFacts(t, Config{}, c.err)[0] {
			found = strings.NewReplacer(`"`, "", "brama.", "").Replace(string(base.Encode(entry.ErrorFacts)))
		}
		if found != c.facts {
			t.Errorf("%T has %s, expected %s", c.err, found, c.facts)
		}
	}
}
