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
	equal(t, status(t, circuit).Totals, Totals{Successes: 2 * uint64(len(results))})
	return strings.Count(log.String(), "counts as a success")
}

func TestEachTypeOfAStreamCausesOneWarning(t *testing.T) {
	equal(t, warningsFor(t, 0, &chatStream{}, make(<-chan string), iter.Seq2[string, error](nil)), 3)
	equal(t, warningsFor(t, 0, nil, 7, []int{7}, &http.Response{}, &net.TCPConn{}, os.Stdin, &sql.Rows{}, func() {}, maps.All(base.Object{})), 0)
	equal(t, warningsFor(t, Off, &chatStream{}), 0)
	t.Setenv("BRAMA_WARN_UNSEEN", "0")
	equal(t, warningsFor(t, 0, &chatStream{}), 0)
	equal(t, warningsFor(t, On, &chatStream{}), 1)
}

type (
	restyResponse struct{ RawResponse *http.Response }
	delivery      struct{ StatusCode int }
	selectQuery   struct{}
)

func (*selectQuery) Scan(context.Context, ...any) error { return nil }

func TestOnlyAResponseWithAServerErrorCausesAWarning(t *testing.T) {
	missing, down := &http.Response{StatusCode: 404}, &http.Response{StatusCode: 503}
	equal(t, warningsFor(t, 0, missing, down, &restyResponse{missing}, &restyResponse{down}), 2)
	equal(t, warningsFor(t, 0, missing, (*http.Response)(nil), &restyResponse{}, (*restyResponse)(nil), &delivery{503}), 0)
	equal(t, warningsFor(t, Off, down), 0)
}

func TestALazyQueryCausesAWarning(t *testing.T) {
	equal(t, warningsFor(t, 0, &sql.Row{}, &selectQuery{}), 2)
	equal(t, warningsFor(t, 0, &sql.DB{}, &sql.Tx{}, &sql.NullString{}), 0)
}
