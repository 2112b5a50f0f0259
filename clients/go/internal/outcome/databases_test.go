package outcome

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
)

// These types have the fields of the real drivers' errors.
type (
	text    struct{ Message string }
	pgError struct {
		text
		Severity, SeverityUnlocalized, Code string
	}
	bunError   map[byte]string
	mysqlError struct {
		text
		Number   uint16
		SQLState [5]byte
	}
	sqliteError struct {
		text
		Code, ExtendedCode int
	}
	writeError struct {
		text
		Index, Code int
		Details     []byte
	}
	writeException struct {
		text
		WriteErrors []writeError
	}
	mssqlError struct {
		text
		Number int32
		Class  uint8
		All    []mssqlError
	}
	postgrestError struct {
		text
		Code, Details, Hint string
	}
	bulkError struct {
		text
		FailedItems []struct{ Status int }
	}
	validationError struct{ text }
)

func (t text) Error() string              { return t.Message }
func (e bunError) Error() string          { return e['M'] }
func (e bunError) Field(name byte) string { return e[name] }

// The client knows these drivers by the names of their types.
func init() {
	for own, real := range map[string]string{
		"mysqlError": "mysql.MySQLError", "sqliteError": "sqlite3.Error", "writeError": "mongo.WriteError",
		"mssqlError": "mssql.Error", "bunError": "pgdriver.Error", "bulkError": "opensearchapi.PartialBulkError",
		"validationError": "ent.ValidationError",
	} {
		own = "outcome." + own
		numbersByType[own], drivers[own] = numbersByType[real], drivers[real]
		quotingTypes[own] = quotingTypes[real]
	}
}

var (
	value    = text{"ann@example.com"}
	refused  = &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	typeless = strings.NewReplacer(`"`, "", "outcome.", "")
)

func postgres(severity, code string) error { return &pgError{value, severity, "", code} }

func mysql(number int, state string) error {
	return &mysqlError{value, uint16(number), [5]byte([]byte(state))}
}

// batch has the number of its last error.
func batch(all ...mssqlError) error {
	last := all[len(all)-1]
	last.All = all
	return last
}

func bulk(statuses ...int) error {
	var err bulkError
	for _, status := range statuses {
		err.FailedItems = append(err.FailedItems, struct{ Status int }{status})
	}
	return &err
}

func failureOf(c Classifier, err error) *Failure {
	if c.Settings == nil {
		c.Settings = &base.Settings{}
	}
	return new(c.Classify(background, err, EndedCall{}).Failure)
}

func reasonText(err error) string {
	return typeless.Replace(failureOf(Classifier{}, err).ReportedReason())
}

func factsText(err error) string {
	found := new(findings).search(err)
	encoded := found.encode()
	removeTypes(&encoded)
	return typeless.Replace(string(base.Encode(encoded)))
}

func TestTheSharedClientErrorsSendOnlyTheirCodes(t *testing.T) {
	file, err := os.ReadFile("../../../../tests/conformance/client-errors.json")
	must(t, err)
	var shared struct {
		SQLStates              []string
		Others                 []string `json:"other_sqlstates"`
		MySQL, SQLite, MongoDB []int
		SQLServer              []int `json:"sql_server"`
	}
	must(t, json.Unmarshal(file, &shared))
	for _, state := range shared.SQLStates {
		state = (state + "P02")[:sqlstateLength]
		equal(t, reasonText(postgres("ERROR", state)), "pgError: SQLSTATE "+state)
	}
	for _, state := range append(shared.Others, "53300", "42P01", "40003", "57014") {
		equal(t, reasonText(postgres("ERROR", state)), value.Message)
	}
	for name, database := range map[string]struct {
		listed []int
		build  func(int) error
	}{
		"mysqlError":  {shared.MySQL, func(n int) error { return mysql(n, "42000") }},
		"sqliteError": {shared.SQLite, func(n int) error { return sqliteError{value, n, n} }},
		"writeError":  {shared.MongoDB, func(n int) error { return writeError{text: value, Code: n} }},
		"mssqlError":  {shared.SQLServer, func(n int) error { return batch(mssqlError{value, int32(n), 16, nil}) }},
	} {
		for _, number := range database.listed {
			equal(t, reasonText(database.build(number)), fmt.Sprint(name, ": error ", number))
		}
		for _, number := range []int{5, 1040, 9002} {
			equal(t, reasonText(database.build(number)), value.Message)
		}
	}
}

type wrapperWithField struct {
	text
	Err   error
	calls *int
}

func (w wrapperWithField) Code() string { *w.calls++; return "" }

func TestReasonsHaveNoValuesOfWrappersAndGroups(t *testing.T) {
	duplicate, full := mysql(1062, "23000"), &mysqlError{text: text{"Too many connections"}, Number: 1040}
	for _, c := range []struct {
		err    error
		reason string
	}{
		{fmt.Errorf("insert: %w", duplicate), "mysqlError: error 1062"},
		{fmt.Errorf("%w: %w", errBoom, duplicate), "mysqlError: error 1062"},
		{errors.Join(duplicate, errBoom), "mysqlError: error 1062"},
		{wrapperWithField{value, duplicate, new(int)}, "mysqlError: error 1062"},
		{mysql(1052, "23000"), "mysqlError: SQLSTATE 23000"},
		{sqliteError{value, 19, 2067}, "sqliteError: error 2067"},
		{bunError{'M': value.Message, 'C': "22P02", 'S': "ERROR"}, "bunError: SQLSTATE 22P02"},
		{&postgrestError{text: value, Code: "22P02"}, "postgrestError: SQLSTATE 22P02"},
		{writeException{value, []writeError{{text: value, Code: 11000}}}, "writeError: error 11000"},
		{batch(mssqlError{value, 2627, 14, nil}, mssqlError{value, 3621, 0, nil}), "mssqlError: error 2627"},
		{fmt.Errorf("save: %w", error(&validationError{value})), "validationError"},

		{fmt.Errorf("insert: %w", error(full)), "insert: Too many connections"},
		{errors.Join(duplicate, full), "Too many connections"},
		{errors.Join(duplicate, refused), refused.Error()},
		{postgres("FATAL", "22023"), value.Message},
		{writeException{value, []writeError{{text{"stale"}, 0, 13388, []byte("{}")}}}, "stale"},
	} {
		equal(t, reasonText(c.err), c.reason)
	}
}

func TestAReasonHasNoValueIfTheFailureHasNoFacts(t *testing.T) {
	own := Choice{OfClient: func(error) string { return "own" }}
	calls := 0
	err := wrapperWithField{value, writeException{value, []writeError{{text: value, Code: 11000}}}, &calls}
	equal(t, failureOf(Classifier{Class: own}, err).ReportedReason(), "outcome.writeError: error 11000")
	equal(t, failureOf(Classifier{}, errors.Join(err, os.ErrDeadlineExceeded)).ReportedReason(), "outcome.writeError: error 11000")
	equal(t, calls, 0)
	equal(t, failureOf(Classifier{Reason: own}, err).ReportedReason(), "own")
	equal(t, calls, 1)
}

func TestFactsOfDrivers(t *testing.T) {
	duplicate, ended := mssqlError{value, 2627, 14, nil}, mssqlError{value, 3621, 0, nil}
	for _, c := range []struct {
		err   error
		facts string
	}{
		{&pgError{value, "ВАЖНО", "FATAL", "22023"}, "{sqlstate:22023,fatal:true}"},
		{fmt.Errorf("%w: %w", postgres("PANIC", "22023"), errBoom), "{sqlstate:22023,fatal:true}"},
		{bunError{'C': "22023", 'S': "ВАЖНО", 'V': "FATAL"}, "{sqlstate:22023,fatal:true}"},
		{&vectorError{Severity: "FATAL", Cause: postgres("ERROR", "23505")}, "{sqlstate:23505}"},
		{&postgrestError{Code: "23505"}, "{sqlstate:23505}"},
		{&postgrestError{Code: "PGRST116"}, "{codes:[PGRST116]}"},
		{&vectorError{Code: "2350"}, "{}"},
		{batch(duplicate), "{number:2627}"},
		{batch(duplicate, ended), "{number:2627}"},
		{batch(mssqlError{value, 9002, 17, nil}, duplicate), "{members:[{number:9002},{number:2627}]}"},
		{bulk(slices.Repeat([]int{400}, 5000)...), "{status:400}"},
		{bulk(400, 503, 0), "{members:[{status:400},{status:503},{}]}"},
	} {
		equal(t, factsText(c.err), c.facts)
	}
}

type constantError string

func (e constantError) Error() string { return string(e) }

func TestAPlainErrorBeforeAnAnswerIsALabel(t *testing.T) {
	missing := &vectorError{StatusCode: 404}
	for facts, errs := range map[string][]error{
		"{status:404}": {
			errors.Join(errBoom, missing),
			errors.Join(constantError("lookup failed"), missing),
			errors.Join(fmt.Errorf("user 7: %w", errBoom), errBoom, fmt.Errorf("get: %w", missing)),
			errors.Join(errBoom, errors.Join(errBoom, missing), missing),
		},
		"{status:503}":                {errors.Join(errBoom, &vectorError{StatusCode: 503})},
		"{codes:[NOT_FOUND]}":         {errors.Join(errBoom, &vectorError{Code: rpcCode(1)})},
		"{codes:[channel_not_found]}": {errors.Join(errBoom, &vectorError{Code: "channel_not_found"})},
		"{retry_after_ms:5}":          {errors.Join(errBoom, &vectorError{RetryAfterMs: 5})},

		"{members:[{status:404},{}]}": {errors.Join(missing, errBoom), errors.Join(errBoom, missing, errBoom)},
		"{members:[{},{status:404}]}": {
			errors.Join(io.EOF, missing), errors.Join(fmt.Errorf("read: %w", io.ErrUnexpectedEOF), missing),
			errors.Join(net.ErrClosed, missing), errors.Join(net.UnknownNetworkError("x"), missing),
		},
		"{members:[{network:true},{status:404}]}": {errors.Join(refused, missing)},
		"{members:[{},{sqlstate:23505}]}":         {errors.Join(errBoom, postgres("ERROR", "23505"))},
	} {
		for _, err := range errs {
			equal(t, factsText(err), facts)
		}
	}
}
