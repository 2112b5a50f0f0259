package brama

import (
	"context"
	"database/sql"
	"iter"
	"maps"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
)

type chatStream struct{}

func (*chatStream) Recv() (string, error) { return "", nil }

// warningsFor returns each result twice from a guarded call.
func warningsFor(t *testing.T, warn Switch, results ...any) int {
	var log lockedBuffer
	circuit := newClient(t, loggingTo(&log, Config{Standalone: true, WarnUnseen: warn})).MustCircuit(Settings{Name: "model"})
	for _, result := range append(results, results...) {
		_, err := Execute(background, circuit, func(context.Context) (any, error) { return result, nil })
		must(t, err)
	}
	totals := status(t, circuit).Totals
	equal(t, totals.Successes+totals.Ignored, 2*uint64(len(results)))
	equal(t, totals.Ignored > 0, strings.Contains(log.String(), "returns a query"))
	return strings.Count(log.String(), "a guarded call returns")
}

func TestEachTypeOfAStreamCausesOneWarning(t *testing.T) {
	equal(t, warningsFor(t, 0, &chatStream{}, make(<-chan string), iter.Seq2[string, error](nil)), 3)
	equal(t, warningsFor(t, 0, nil, 7, []int{7}, &http.Response{}, &net.TCPConn{}, os.Stdin, &sql.Rows{}, func() {}, maps.All(base.Object{})), 0)
	equal(t, warningsFor(t, Off, &chatStream{}), 0)
	t.Setenv("BRAMA_WARN_UNSEEN", "0")
	equal(t, warningsFor(t, 0, &chatStream{}), 0)
	equal(t, warningsFor(t, On, &chatStream{}), 1)
}

type selectQuery struct{}

func (*selectQuery) Scan(context.Context, ...any) error { return nil }

func TestALazyQueryCausesAWarning(t *testing.T) {
	equal(t, warningsFor(t, 0, &sql.Row{}, &selectQuery{}), 2)
	equal(t, warningsFor(t, 0, &sql.DB{}, &sql.Tx{}, &sql.NullString{}), 0)
}
