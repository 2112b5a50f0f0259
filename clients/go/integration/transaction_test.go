package integration

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"testing"

	brama "brama.example/brama.git/clients/go"
	"brama.example/brama.git/clients/go/bramatest"
)

// A journal is a driver that notes how its transactions end. tests/integrations/sdks has a real PostgreSQL.
type journal struct {
	driver.Conn
	ends []string
}

func (j *journal) Connect(context.Context) (driver.Conn, error) { return j, nil }
func (j *journal) Driver() driver.Driver                        { return nil }
func (j *journal) Begin() (driver.Tx, error)                    { return j, nil }
func (j *journal) Commit() error                                { return j.end("commit") }
func (j *journal) Rollback() error                              { return j.end("rollback") }
func (j *journal) Close() error                                 { return nil }

func (j *journal) end(how string) error {
	j.ends = append(j.ends, how)
	return nil
}

type sqlError string

func (e sqlError) Error() string    { return string(e) }
func (e sqlError) SQLState() string { return string(e) }

func TestEachTransactionEndsAndOnlyAnUnexpectedErrorCounts(t *testing.T) {
	var j journal
	db := sql.OpenDB(&j)
	defer db.Close()
	circuit := bramatest.NewClient(t).MustCircuit(brama.Settings{Name: "db", Policy: brama.Policy{MaxAttempts: 1}, IsExcluded: isExpected})
	var err error
	for _, result := range []error{sql.ErrNoRows, sqlError("23505"), nil, sqlError("53100"), nil} {
		err = inTransaction(background, circuit, db, func(context.Context, *sql.Tx) error { return result })
	}
	if !errors.Is(err, brama.ErrOpenState) || fmt.Sprint(j.ends) != "[rollback rollback commit rollback]" {
		t.Fatal(err, j.ends)
	}
}
