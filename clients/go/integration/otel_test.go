package integration

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"testing"
	"time"

	brama "brama.example/brama.git/clients/go"
	"brama.example/brama.git/clients/go/bramaotel"
	"go.opentelemetry.io/otel/attribute"
	metrics "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	tracing "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func text(attributes ...attribute.KeyValue) string {
	set := attribute.NewSet(attributes...)
	return set.Encoded(attribute.DefaultEncoder())
}

// collect has the value of each series. That of a histogram is its count.
func collect(t *testing.T, reader metrics.Reader) map[string]int64 {
	var collected metricdata.ResourceMetrics
	must(t, reader.Collect(background, &collected))
	found := map[string]int64{}
	for _, metric := range collected.ScopeMetrics[0].Metrics {
		switch data := metric.Data.(type) {
		case metricdata.Gauge[int64]:
			found[metric.Name] = data.DataPoints[0].Value
		case metricdata.Sum[int64]:
			for _, point := range data.DataPoints {
				found[metric.Name+" "+text(point.Attributes.ToSlice()...)] = point.Value
			}
		case metricdata.Histogram[float64]:
			for _, point := range data.DataPoints {
				if len(point.Bounds) != 15 || point.Bounds[14] != 300 || metric.Unit != "s" {
					t.Fatal(metric)
				}
				found[metric.Name+" "+text(point.Attributes.ToSlice()...)] = int64(point.Count)
			}
		}
	}
	return found
}

func TestOpenTelemetryGetsTheMetricsBesideTheHooks(t *testing.T) {
	// This node resets each connection.
	node, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer node.Close()
	go func() {
		for conn, err := node.Accept(); err == nil; conn, err = node.Accept() {
			conn.Close()
		}
	}()
	reader, hooks := metrics.NewManualReader(), 0
	client, err := brama.NewClient(brama.Config{
		Endpoints: []string{node.Addr().String()}, UnreachableAfter: time.Millisecond, Logger: slog.New(slog.DiscardHandler),
		Observer: bramaotel.NewWithProvider(metrics.NewMeterProvider(metrics.WithReader(reader))),
		OnCall:   func(*brama.Circuit, brama.Outcome, time.Duration) { hooks++ },
	})
	must(t, err)
	defer client.Close(background)
	circuit := client.MustCircuit(brama.Settings{Name: "pay", Scope: "eu", Policy: brama.Policy{MaxAttempts: 1, Expiry: brama.Never}})
	for _, err := range []error{nil, nil, errors.New("boom"), nil} {
		circuit.Do(background, func(context.Context) error { return err })
	}
	expected := map[string]int64{
		"brama.online": 0,
		"brama.calls brama.circuit=pay,brama.outcome=success,brama.scope=eu":                                2,
		"brama.calls brama.circuit=pay,brama.outcome=failure,brama.scope=eu":                                1,
		"brama.calls brama.circuit=pay,brama.outcome=rejected,brama.rejection.cause=offline,brama.scope=eu": 1,
		"brama.call.duration brama.circuit=pay,brama.outcome=success,brama.scope=eu":                        2,
		"brama.call.duration brama.circuit=pay,brama.outcome=failure,brama.scope=eu":                        1,
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		if found := collect(t, reader); maps.Equal(found, expected) && hooks == 4 {
			return
		} else if time.Now().After(deadline) {
			t.Fatal(found, hooks)
		}
	}
}

func TestASpanExplainsARejectionThatAFallbackHides(t *testing.T) {
	observer := bramaotel.New()
	client, err := brama.NewClient(brama.Config{Standalone: true, Observer: observer, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer client.Close(background)
	first, second := client.MustCircuit(brama.Settings{Name: "first"}), client.MustCircuit(brama.Settings{Name: "second"})
	must(t, first.Open(background, "test", brama.Never))
	stream := func(ctx context.Context, _ *brama.RejectedError) (int, error) {
		return brama.ExecuteStream(ctx, second, func(_ context.Context, item func()) (int, error) { item(); return 1, nil })
	}
	for _, c := range []struct {
		work              func(context.Context)
		attributes, event string
	}{
		{func(ctx context.Context) { stream(ctx, nil) }, "brama.circuit=second,brama.outcome=success", ""},
		{
			func(ctx context.Context) { brama.ExecuteWithFallback(ctx, first, nil, stream) },
			"brama.circuit=second,brama.outcome=success,brama.rejection.cause=open,brama.rejection.circuit=first",
			"brama.rejected brama.circuit=first,brama.outcome=rejected,brama.rejection.cause=open",
		},
		{
			func(ctx context.Context) {
				rejection := &brama.RejectedError{Cause: brama.CauseShedding, SheddingCause: brama.SheddingQuota}
				observer.ObserveCall(ctx, first, brama.OutcomeRejected, 0, rejection)
			},
			"brama.circuit=first,brama.outcome=rejected,brama.rejection.cause=quota,brama.rejection.circuit=first",
			"brama.rejected brama.circuit=first,brama.outcome=rejected,brama.rejection.cause=quota",
		},
	} {
		exporter := tracetest.NewInMemoryExporter()
		ctx, span := tracing.NewTracerProvider(tracing.WithSyncer(exporter)).Tracer("test").Start(background, "request")
		c.work(ctx)
		span.End()
		found, events := exporter.GetSpans()[0], ""
		for _, event := range found.Events {
			events += event.Name + " " + text(event.Attributes...)
		}
		if text(found.Attributes...) != c.attributes || events != c.event {
			t.Error(text(found.Attributes...), events)
		}
	}
}
