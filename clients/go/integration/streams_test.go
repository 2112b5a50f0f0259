package integration

import (
	"errors"
	"net"
	"testing"
	"time"

	brama "brama.example/brama.git/clients/go"
	"brama.example/brama.git/clients/go/bramatest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// A healthServer sends two messages, and then ends its stream with the result of end.
type healthServer struct {
	health.UnimplementedHealthServer
	end func(health.Health_WatchServer) error
}

func (s healthServer) Watch(_ *health.HealthCheckRequest, stream health.Health_WatchServer) error {
	if err := errors.Join(stream.Send(&health.HealthCheckResponse{}), stream.Send(&health.HealthCheckResponse{})); err != nil {
		return err
	}
	return s.end(stream)
}

func serveHealth(t *testing.T, end func(health.Health_WatchServer) error) *grpc.ClientConn {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := grpc.NewServer()
	health.RegisterHealthServer(server, healthServer{end: end})
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return dial(t, listener.Addr().String())
}

func TestFiveBrokenServerStreamsOfGRPCOpenTheCircuit(t *testing.T) {
	good := serveHealth(t, func(health.Health_WatchServer) error { return nil })
	broken := serveHealth(t, func(health.Health_WatchServer) error { return status.Error(codes.Unavailable, "by the server") })
	circuit := bramatest.NewClient(t).MustCircuit(brama.Settings{Name: "health"})
	for range 5 {
		must(t, watch(background, circuit, good))
	}
	for range 5 {
		if err := watch(background, circuit, broken); status.Code(err) != codes.Unavailable {
			t.Fatal(err)
		}
	}
	rejection := watch(background, circuit, good)
	found, err := circuit.Status(background)
	if must(t, err); !errors.Is(rejection, brama.ErrOpenState) || found.Totals != (brama.Totals{Successes: 5, Failures: 5, Rejected: 1}) {
		t.Fatal(rejection, found.Totals)
	}
}

func TestStreamTimeoutEndsASilentServerStreamOfGRPC(t *testing.T) {
	conn := serveHealth(t, func(stream health.Health_WatchServer) error {
		<-stream.Context().Done()
		return nil
	})
	// A closed client finds no stall of the machine, after which it would ignore a timeout.
	client := bramatest.NewClient(t)
	must(t, client.Close(background))
	circuit := client.MustCircuit(brama.Settings{
		Name: "health", StreamTimeout: 200 * time.Millisecond,
		Policy: brama.Policy{MaxAttempts: brama.Off, Classes: map[string]int{"timeout": 1}},
	})
	err := watch(background, circuit, conn)
	if isOpenAfter(t, circuit, err); err != brama.ErrStreamTimeout {
		t.Fatal(err)
	}
}
