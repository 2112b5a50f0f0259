package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"time"

	brama "brama.example/brama.git/clients/go"
	_ "github.com/jackc/pgx/v5/stdlib"
)

const (
	idleConnections = 100
	// The call that shows whether a server is ready: its seconds, and its timeout.
	trialTakes, trialTimeout = 0.001, 10 * time.Second
)

// A sidecarRejection has the time of its Retry-After, or 0.
type sidecarRejection struct{ retryAfter time.Duration }

func (sidecarRejection) Error() string { return "the sidecar has not made the call" }

// A dependency makes calls to one server.
type dependency interface {
	// call asks the server to work for so many seconds.
	call(ctx context.Context, takes float64) error
	close()
}

func tryCall(d dependency) error {
	ctx, cancel := context.WithTimeout(context.Background(), trialTimeout)
	defer cancel()
	return d.call(ctx, trialTakes)
}

type webServer struct {
	transport *http.Transport
	address   string
	// nil unless the address is that of a sidecar.
	rejects func(*http.Response) bool
}

func newWebServer(address string) *webServer {
	return &webServer{transport: &http.Transport{MaxIdleConnsPerHost: idleConnections}, address: address}
}

// call describes a failed response as brama.Transport does.
func (w *webServer) call(ctx context.Context, takes float64) error {
	url := fmt.Sprintf("http://%s/?%.3f", w.address, takes)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := w.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err = io.Copy(io.Discard, response.Body); response.StatusCode == http.StatusOK {
		return err
	}
	// Without the header, this is 0.
	wait, _ := time.ParseDuration(response.Header.Get("Retry-After") + "s")
	if w.rejects != nil && w.rejects(response) {
		return sidecarRejection{wait}
	}
	return &brama.Failure{Err: &brama.StatusError{Code: response.StatusCode}, RetryAfter: wait}
}

func (w *webServer) close() { w.transport.CloseIdleConnections() }

// All lanes share one PostgreSQL. The port is the key of the advisory lock of one lane.
type database struct {
	pool *sql.DB
	port int
}

func newDatabase(port int) (*database, error) {
	const settings = "sslmode=disable&default_query_exec_mode=simple_protocol"
	pool, err := sql.Open("pgx", fmt.Sprintf("postgres://app@%s/postgres?%s", address(port), settings))
	if err != nil {
		return nil, fmt.Errorf("open the database on port %d: %w", port, err)
	}
	pool.SetMaxIdleConns(idleConnections)
	return &database{pool, port}, nil
}

func (d *database) call(ctx context.Context, takes float64) error {
	_, err := d.pool.ExecContext(ctx, "select pg_advisory_xact_lock_shared($1), pg_sleep($2)", d.port, takes)
	return err
}

// lock blocks all calls for so many seconds.
func (d *database) lock(seconds float64) error {
	if _, err := d.pool.Exec("select pg_advisory_xact_lock($1), pg_sleep($2)", d.port, seconds); err != nil {
		return fmt.Errorf("hold the lock: %w", err)
	}
	return nil
}

func (d *database) close() { _ = d.pool.Close() }
