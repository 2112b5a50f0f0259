package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	brama "brama.example/brama.git/clients/go"
	"brama.example/brama.git/clients/go/bramatest"
	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	tracing "go.opentelemetry.io/otel/sdk/trace"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

var background = context.Background()

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestTheReadmeHasTheseRecipes(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	must(t, err)
	source, err := os.ReadFile("recipes.go")
	must(t, err)
	recipes := regexp.MustCompile(`(?ms)^func .*?^}`).FindAllString(string(source), -1)
	for _, recipe := range recipes {
		if !strings.Contains(string(readme), recipe) {
			t.Errorf("the README lacks:\n%s", recipe)
		}
	}
	if len(recipes) != 5 {
		t.Fatal(recipes)
	}
}

// serve answers /test/N with the code N. For another method, it calls onHang and hangs.
func serve(t *testing.T, onHang func()) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(stream)
		if number, err := strconv.Atoi(strings.TrimPrefix(method, "/test/")); err == nil {
			return status.Error(codes.Code(number), "by the server")
		}
		onHang()
		<-stream.Context().Done()
		return stream.Context().Err()
	}))
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func dial(t *testing.T, address string, options ...grpc.DialOption) *grpc.ClientConn {
	conn, err := grpc.NewClient(address, append(options, grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

// opensBy is a circuit that only one failure of this class opens. Its client is closed, so it finds
// no stall of the machine, after which it would ignore a timeout.
func opensBy(t *testing.T, class string) *brama.Circuit {
	client, policy := bramatest.NewClient(t), brama.Policy{MaxAttempts: brama.Off, Classes: map[string]int{class: 1}}
	must(t, client.Close(background))
	return client.MustCircuit(brama.Settings{Name: "pay", Policy: policy})
}

// isOpenAfter takes the error of a call.
func isOpenAfter(t *testing.T, circuit *brama.Circuit, err error) {
	t.Helper()
	if circuit.State() != brama.StateOpen {
		t.Fatal("the circuit stays closed after", err)
	}
}

var message = durationpb.New(time.Second)

func TestTheCodesOfGRPCAreClasses(t *testing.T) {
	address := serve(t, func() {})
	for number := int32(1); number <= 16; number++ {
		circuit := opensBy(t, strings.Replace(code.Code_name[number], "DEADLINE_EXCEEDED", "timeout", 1))
		conn := dial(t, address, grpc.WithUnaryInterceptor(guard(circuit)))
		isOpenAfter(t, circuit, conn.Invoke(background, fmt.Sprint("/test/", number), message, nil))
	}

	// The guard does not see this deadline.
	circuit, conn := opensBy(t, "timeout"), dial(t, address)
	isOpenAfter(t, circuit, circuit.Do(background, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		return fmt.Errorf("cannot pay: %v", conn.Invoke(ctx, "/test/hang", message, nil))
	}))
}

func TestCancellationsAndMistakesOfGRPCCallersAreIgnored(t *testing.T) {
	cancellable, cancel := context.WithCancel(background)
	defer cancel()
	circuit, conn := opensBy(t, "CANCELLED"), dial(t, serve(t, cancel))
	for index, call := range []func() error{
		func() error { return conn.Invoke(cancellable, "/test/hang", message, nil) },
		func() error {
			return conn.Invoke(metadata.AppendToOutgoingContext(background, "key", "a\nb"), "/test/2", message, nil)
		},
		func() error { return conn.Invoke(background, "/test/2", "no message", nil) },
		func() error { return conn.Invoke(background, "/test/2", message, nil, grpc.MaxCallSendMsgSize(1)) },
		func() error { return errors.Join(conn.Close(), conn.Invoke(background, "/test/2", message, nil)) },
	} {
		failed := circuit.Do(background, func(context.Context) error { return call() })
		found, err := circuit.Status(background)
		if must(t, err); found.Totals != (brama.Totals{Ignored: uint64(index) + 1}) {
			t.Fatal(found.Totals, failed)
		}
	}
}

func TestOpenTelemetryGetsTheCallsAndTheConnectivity(t *testing.T) {
	// This node resets each connection.
	node, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer node.Close()
	go func() {
		for conn, err := node.Accept(); err == nil; conn, err = node.Accept() {
			conn.Close()
		}
	}()
	reader := sdk.NewManualReader()
	config, err := withMetrics(brama.Config{
		Endpoints: []string{node.Addr().String()}, UnreachableAfter: time.Millisecond,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}, sdk.NewMeterProvider(sdk.WithReader(reader)).Meter("brama"))
	must(t, err)
	client, err := brama.NewClient(config)
	must(t, err)
	defer client.Close(background)
	circuit := client.MustCircuit(brama.Settings{Name: "pay", Policy: brama.Policy{MaxAttempts: 1, Expiry: brama.Never}})
	for _, err := range []error{nil, nil, context.Canceled, errors.New("boom"), nil} {
		circuit.Do(background, func(context.Context) error { return err })
	}

	expected := map[string]int64{"pay success": 2, "pay ignored": 1, "pay failure": 1, "pay rejected": 1, "brama.online": 0}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		if found := collect(t, reader); maps.Equal(found, expected) {
			return
		} else if time.Now().After(deadline) {
			t.Fatal(found)
		}
	}
}

func TestARejectionBecomesA503AndMarksItsSpan(t *testing.T) {
	circuit := opensAtOnce(t, nil)
	must(t, circuit.Open(background, "test", 10*time.Minute))
	ctx, span := tracing.NewTracerProvider().Tracer("test").Start(background, "request")
	request, answer := httptest.NewRequestWithContext(ctx, "GET", "/", nil), httptest.NewRecorder()
	if unavailable(answer, request, errors.New("boom")) || !unavailable(answer, request, circuit.Do(ctx, nil)) {
		t.Fatal("only a rejection is answered")
	}
	if wait, _ := strconv.Atoi(answer.Header().Get("Retry-After")); answer.Code != 503 || wait < 500 || wait > 600 {
		t.Fatal(answer)
	}
	expected := []attribute.KeyValue{attribute.String("brama.circuit", "pay"), attribute.String("brama.rejection.cause", "open")}
	if found := span.(tracing.ReadOnlySpan).Attributes(); !slices.Equal(found, expected) {
		t.Fatal(found)
	}
}

func collect(t *testing.T, reader sdk.Reader) map[string]int64 {
	var collected metricdata.ResourceMetrics
	must(t, reader.Collect(background, &collected))
	found := map[string]int64{}
	for _, metric := range collected.ScopeMetrics[0].Metrics {
		switch data := metric.Data.(type) {
		case metricdata.Gauge[int64]:
			found[metric.Name] = data.DataPoints[0].Value
		case metricdata.Histogram[float64]:
			for _, point := range data.DataPoints {
				if !point.Attributes.HasValue("scope") || len(point.Bounds) != 11 || metric.Unit != "s" {
					t.Fatal(metric)
				}
				circuit, _ := point.Attributes.Value("circuit")
				outcome, _ := point.Attributes.Value("outcome")
				found[circuit.AsString()+" "+outcome.AsString()] = int64(point.Count)
			}
		}
	}
	return found
}
