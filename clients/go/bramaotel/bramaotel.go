// Package bramaotel reports the calls of a Brama client to OpenTelemetry:
//
//	client, err := brama.NewClient(brama.Config{Observer: bramaotel.New()})
//
// It is a module of its own, so that the client has no dependencies. docs/reference/clients.md lists
// the metrics and the attributes of spans.
package bramaotel

import (
	"cmp"
	"context"
	"errors"
	"time"

	brama "brama.example/brama.git/clients/go"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"
)

type observer struct {
	calls    metric.Int64Counter
	duration metric.Float64Histogram
	online   metric.Int64Gauge
}

// New returns an observer that uses the global meter provider, and marks the span in the context of
// each call.
func New() brama.Observer { return NewWithProvider(otel.GetMeterProvider()) }

// NewWithProvider is [New] with another meter provider. Its errors go to [otel.Handle].
func NewWithProvider(provider metric.MeterProvider) brama.Observer {
	meter := provider.Meter("brama", metric.WithInstrumentationVersion(brama.Version))
	calls, callsErr := meter.Int64Counter("brama.calls", metric.WithDescription("Guarded calls, including rejected ones"))
	duration, durationErr := meter.Float64Histogram("brama.call.duration", metric.WithDescription("Duration of admitted calls"),
		metric.WithUnit("s"), metric.WithExplicitBucketBoundaries(0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300))
	online, onlineErr := meter.Int64Gauge("brama.online", metric.WithDescription("1 while the client is online, otherwise 0"))
	if err := errors.Join(callsErr, durationErr, onlineErr); err != nil {
		otel.Handle(err)
	}
	return &observer{calls, duration, online}
}

func (o *observer) ObserveCall(ctx context.Context, circuit *brama.Circuit, outcome brama.Outcome, duration time.Duration, rejection *brama.RejectedError) {
	attributes := append(make([]attribute.KeyValue, 0, 4),
		attribute.String("brama.circuit", circuit.Name()), attribute.String("brama.outcome", string(outcome)))
	span := trace.SpanFromContext(ctx)
	span.SetAttributes(attributes...)
	if scope := circuit.Scope(); scope != "" {
		attributes = append(attributes, attribute.String("brama.scope", scope))
	}
	if rejection != nil {
		cause := attribute.String("brama.rejection.cause", cmp.Or(string(rejection.SheddingCause), string(rejection.Cause)))
		attributes = append(attributes, cause)
		// A call to a second provider overwrites brama.circuit, so the rejection names its own.
		span.SetAttributes(cause, attribute.String("brama.rejection.circuit", circuit.Name()))
		span.AddEvent("brama.rejected", trace.WithAttributes(attributes...))
	}
	labels := metric.WithAttributes(attributes...)
	if o.calls.Add(ctx, 1, labels); rejection == nil {
		o.duration.Record(ctx, duration.Seconds(), labels)
	}
}

func (o *observer) ObserveConnectivity(online bool) {
	o.online.Record(context.Background(), map[bool]int64{true: 1}[online])
}
