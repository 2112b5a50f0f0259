package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	brama "brama.example/brama.git/clients/go"
	"brama.example/brama.git/clients/go/bramatest"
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

func TestARejectionBecomesA503(t *testing.T) {
	circuit, answer := opensAtOnce(t, nil), httptest.NewRecorder()
	must(t, circuit.Open(background, "test", 10*time.Minute))
	if unavailable(answer, errors.New("boom")) || !unavailable(answer, circuit.Do(background, nil)) {
		t.Fatal("only a rejection is answered")
	}
	if wait, _ := strconv.Atoi(answer.Header().Get("Retry-After")); answer.Code != 503 || wait < 500 || wait > 600 {
		t.Fatal(answer)
	}
}
