package integration

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	brama "brama.example/brama.git/clients/go"
	"brama.example/brama.git/clients/go/bramatest"
	"github.com/redis/go-redis/v9"
	"github.com/sony/gobreaker/v2"
	"golang.org/x/oauth2/clientcredentials"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// opensAtOnce is a circuit that the first failure without a rule opens.
func opensAtOnce(t *testing.T, classes map[string]int) *brama.Circuit {
	return bramatest.NewClient(t).MustCircuit(brama.Settings{Name: "pay", Policy: brama.Policy{MaxAttempts: 1, Classes: classes}})
}

func TestARuleForTheTypeOfAStatusGoesBeforeThatOfItsCode(t *testing.T) {
	circuit := opensAtOnce(t, map[string]int{"status.Error": brama.Ignored, "NOT_FOUND": 1, "timeout": 1})
	for _, code := range []codes.Code{codes.NotFound, codes.DeadlineExceeded} {
		circuit.Do(background, func(context.Context) error { return status.Error(code, "no") })
		if circuit.State() != brama.StateClosed {
			t.Fatal(code)
		}
	}
}

func TestTheLimitersOfTheProcessAreIgnored(t *testing.T) {
	other := gobreaker.NewCircuitBreaker[int](gobreaker.Settings{Timeout: time.Hour})
	call := func() (int, error) { return 0, errors.New("boom") }
	for other.State() != gobreaker.StateOpen {
		other.Execute(call)
	}
	_, rejection := other.Execute(call)
	for _, refusal := range []error{rejection, rate.NewLimiter(1, 1).WaitN(background, 2)} {
		circuit := opensAtOnce(t, nil)
		circuit.Do(background, func(context.Context) error { return refusal })
		if found, _ := circuit.Status(background); found.Totals != (brama.Totals{Ignored: 1}) {
			t.Error(refusal, found.Totals)
		}
	}
}

func TestTheTextOfAHalfOpenGobreakerIsNoProof(t *testing.T) {
	circuit := opensAtOnce(t, nil)
	circuit.Do(background, func(context.Context) error { return gobreaker.ErrTooManyRequests })
	if circuit.State() != brama.StateOpen {
		t.Fatal(circuit.State())
	}
}

func TestTheTimeoutOfThePoolOfRedisIsIgnoredOnlyBesideASuccess(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	db := redis.NewClient(&redis.Options{
		Addr: silent.Addr().String(), PoolSize: 1, PoolTimeout: 10 * time.Millisecond, ReadTimeout: time.Hour, MaxRetries: -1,
	})
	defer db.Close()
	go db.Ping(background) // It keeps the only connection.
	conn, err := silent.Accept()
	must(t, err)
	defer conn.Close()

	circuit := opensAtOnce(t, nil)
	circuit.Do(background, func(ctx context.Context) error {
		must(t, circuit.Do(background, func(context.Context) error { return nil }))
		return db.Ping(ctx).Err()
	})
	err = circuit.Do(background, func(ctx context.Context) error { return db.Ping(ctx).Err() })
	if found, _ := circuit.Status(background); found.Totals != (brama.Totals{Successes: 1, Ignored: 1, Failures: 1}) {
		t.Fatal(found.Totals, err)
	}
	if reason := nextReason(circuit); reason != "redis.ErrPoolTimeout" {
		t.Fatal(reason)
	}
}

// nextReason is the reason with which an open circuit rejects a call.
func nextReason(circuit *brama.Circuit) string {
	return circuit.Do(background, func(context.Context) error { return nil }).(*brama.RejectedError).Reason
}

func TestReasonsNameARefusedConnectionAndACode(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, closed.Close())
	db := redis.NewClient(&redis.Options{Addr: closed.Addr().String(), MaxRetries: -1})
	defer db.Close()
	for expected, err := range map[string]error{
		"net.OpError: ECONNREFUSED": db.Ping(background).Err(),
		"status.Error: UNAVAILABLE": status.Error(codes.Unavailable, "private"),
	} {
		circuit := opensAtOnce(t, nil)
		circuit.Do(background, func(context.Context) error { return err })
		if reason := nextReason(circuit); reason != expected {
			t.Error(reason, err)
		}
	}
}

func TestNoBodyOfAResponseBecomesAReason(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusBadGateway)
		w.Write([]byte(`{"error": "the IBAN of a customer"}`))
	}))
	defer server.Close()
	circuit := opensAtOnce(t, nil)
	login := func(ctx context.Context) error {
		_, err := (&clientcredentials.Config{TokenURL: server.URL}).Token(ctx)
		return err
	}
	if err := circuit.Do(background, login); !strings.Contains(err.Error(), "IBAN") {
		t.Fatal(err)
	}
	if reason := circuit.Do(background, login).(*brama.RejectedError).Reason; reason != "oauth2.RetrieveError: HTTP status 502" {
		t.Fatal(reason)
	}
}
