// Package integration tests the client with real libraries. It is a module of its own, so that the
// client has no dependencies.
package integration

import (
	"context"
	"errors"
	"time"

	brama "brama.example/brama.git/clients/go"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"google.golang.org/grpc"
)

// These are the recipes of the README.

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
		metric.WithExplicitBucketBoundaries(0.005, 0.025, 0.1, 0.5, 2.5, 10))
	connected, err2 := meter.Int64Gauge("brama.online")
	config.OnCall = func(circuit *brama.Circuit, outcome brama.Outcome, duration time.Duration) {
		calls.Record(context.Background(), duration.Seconds(), metric.WithAttributes(
			attribute.String("circuit", circuit.Name()), attribute.String("outcome", string(outcome))))
	}
	config.OnConnectivity = func(online bool) {
		connected.Record(context.Background(), map[bool]int64{true: 1}[online])
	}
	return config, errors.Join(err1, err2)
}
