// Package integration tests the client with real libraries. It is a module of its own, so that the
// client has no dependencies.
package integration

import (
	"context"
	"database/sql"
	"errors"
	"iter"
	"log/slog"
	"math"
	"net/http"
	"strconv"
	"strings"

	brama "brama.example/brama.git/clients/go"
	"google.golang.org/grpc"
	health "google.golang.org/grpc/health/grpc_health_v1"
)

// These are the recipes of the README.

func unavailable(w http.ResponseWriter, err error) bool {
	rejected, ok := errors.AsType[*brama.RejectedError](err)
	if !ok {
		return false
	}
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

func watch(ctx context.Context, circuit *brama.Circuit, conn *grpc.ClientConn) error {
	updates := brama.Stream(ctx, circuit, func(ctx context.Context) iter.Seq2[*health.HealthCheckResponse, error] {
		return brama.Receive(health.NewHealthClient(conn).Watch(ctx, &health.HealthCheckRequest{}))
	})
	for update, err := range updates {
		if err != nil {
			return err // a rejection, ErrStreamTimeout, or the stream's own error
		}
		slog.Debug("health", "status", update.Status)
	}
	return nil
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
