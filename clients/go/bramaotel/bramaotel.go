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
	"sync"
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

	mu     sync.RWMutex
	labels map[series]*labels
}

// A program can make the names of circuits from its input, so the cache of labels needs a limit.
const maxSeries = 10_000

// A series has the values of the attributes of a call. scope and cause can be empty.
type series struct{ circuit, scope, outcome, cause string }

// labels are the attributes of a series. They are cached, because building them costs several times
// as much as a guarded call.
type labels struct {
	attributes []attribute.KeyValue
	add        []metric.AddOption
	record     []metric.RecordOption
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
	return &observer{calls: calls, duration: duration, online: online, labels: map[series]*labels{}}
}

func (o *observer) ObserveCall(ctx context.Context, circuit *brama.Circuit, outcome brama.Outcome, duration time.Duration, rejection *brama.RejectedError) {
	key := series{circuit: circuit.Name(), scope: circuit.Scope(), outcome: string(outcome)}
	if rejection != nil {
		key.cause = cmp.Or(string(rejection.SheddingCause), string(rejection.Cause))
	}
	labels := o.labelsOf(key)
	if span := trace.SpanFromContext(ctx); span.IsRecording() {
		if span.SetAttributes(labels.attributes[:2:2]...); rejection != nil {
			// A call to a second provider overwrites brama.circuit, so the rejection names its own.
			span.SetAttributes(attribute.String("brama.rejection.cause", key.cause), attribute.String("brama.rejection.circuit", key.circuit))
			span.AddEvent("brama.rejected", trace.WithAttributes(labels.attributes...))
		}
	}
	if o.calls.Add(ctx, 1, labels.add...); rejection == nil {
		o.duration.Record(ctx, duration.Seconds(), labels.record...)
	}
}

func (o *observer) labelsOf(key series) *labels {
	o.mu.RLock()
	known := o.labels[key]
	if o.mu.RUnlock(); known != nil {
		return known
	}
	attributes := []attribute.KeyValue{attribute.String("brama.circuit", key.circuit), attribute.String("brama.outcome", key.outcome)}
	if key.scope != "" {
		attributes = append(attributes, attribute.String("brama.scope", key.scope))
	}
	if key.cause != "" {
		attributes = append(attributes, attribute.String("brama.rejection.cause", key.cause))
	}
	option := metric.WithAttributes(attributes...)
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.labels) >= maxSeries {
		clear(o.labels)
	}
	o.labels[key] = &labels{attributes, []metric.AddOption{option}, []metric.RecordOption{option}}
	return o.labels[key]
}

func (o *observer) ObserveConnectivity(online bool) {
	o.online.Record(context.Background(), map[bool]int64{true: 1}[online])
}
