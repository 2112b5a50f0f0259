// Package integration tests the client with real libraries. It is a module of its own, so that the
// client has no dependencies.
package integration

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	brama "brama.example/brama.git/clients/go"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
)

// These are the recipes of the README.

func unavailable(w http.ResponseWriter, request *http.Request, err error) bool {
	rejected, ok := errors.AsType[*brama.RejectedError](err)
	if !ok {
		return false
	}
	trace.SpanFromContext(request.Context()).SetAttributes(
		attribute.String("brama.circuit", rejected.Circuit), attribute.String("brama.rejection.cause", string(rejected.Cause)))
	if wait, ok := rejected.RetryAfter(); ok {
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
	}
	w.WriteHeader(http.StatusServiceUnavailable)
	return true
}

func guard(circuit *brama.Circuit) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, request, reply any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		return circuit.Do(ctx, func(ctx context.Context) error {
			return invoke(ctx, method, request, reply, conn, options...)
		})
	}
}

func withMetrics(config brama.Config, meter metric.Meter) (brama.Config, error) {
	calls, err1 := meter.Float64Histogram("brama.call.duration", metric.WithUnit("s"),
		metric.WithExplicitBucketBoundaries(0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10))
	connected, err2 := meter.Int64Gauge("brama.online")
	config.OnCall = func(circuit *brama.Circuit, outcome brama.Outcome, duration time.Duration) {
		calls.Record(context.Background(), duration.Seconds(), metric.WithAttributes(attribute.String("circuit", circuit.Name()),
			attribute.String("scope", circuit.Scope()), attribute.String("outcome", string(outcome))))
	}
	config.OnConnectivity = func(online bool) {
		connected.Record(context.Background(), map[bool]int64{true: 1}[online])
	}
	return config, errors.Join(err1, err2)
}

func isExpected(err error) bool { // for Settings.IsExcluded. For a cache, add redis.Nil.
	var answer interface{ SQLState() string } // pgx and lib/pq
	return errors.Is(err, sql.ErrNoRows) || (errors.As(err, &answer) && strings.HasPrefix(answer.SQLState(), "23"))
}

func inTransaction(ctx context.Context, circuit *brama.Circuit, db *sql.DB, work func(context.Context, *sql.Tx) error) error {
	return circuit.Do(ctx, func(ctx context.Context) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := work(ctx, tx); err != nil {
			return err
		}
		return tx.Commit()
	})
}
