package brama

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// The tests wait for so long for what must happen.
const waitLimit = time.Minute

var (
	background  = context.Background()
	errBoom     = errors.New("boom")
	nodeProgram = os.Getenv("BRAMA_BIN")
	// What TestMain does after the tests, last first.
	cleanups []func()
	// One node from `brama init`, with TLS and a token. The first test that needs it starts it.
	sharedNode = sync.OnceValues(startNode)
)

func TestMain(m *testing.M) {
	for _, entry := range os.Environ() {
		if key, _, _ := strings.Cut(entry, "="); strings.HasPrefix(key, "BRAMA_") {
			os.Unsetenv(key)
		}
	}
	m.Run()
	for index := range cleanups {
		cleanups[len(cleanups)-1-index]()
	}
}

func startNode() (Config, error) {
	folder, err := os.MkdirTemp("", "brama-")
	if err != nil {
		return Config{}, err
	}
	cleanups = append(cleanups, func() { os.RemoveAll(folder) })
	port, release := reservePort(0, 10)
	cleanups = append(cleanups, release)
	setup := exec.Command(nodeProgram, "init", folder, "--host", "127.0.0.1", "--port", fmt.Sprint(port))
	if output, err := setup.CombinedOutput(); err != nil {
		return Config{}, fmt.Errorf("%w: %s", err, output)
	}
	node := exec.Command(nodeProgram, "serve", "--config", filepath.Join(folder, "node1.toml"), "--log-level", "error")
	node.Stderr = os.Stderr
	if err := node.Start(); err != nil {
		return Config{}, err
	}
	cleanups = append(cleanups, func() {
		node.Process.Kill()
		node.Wait()
	})
	config := Config{
		Endpoints: []string{fmt.Sprintf("127.0.0.1:%d", port)},
		CA:        filepath.Join(folder, "ca.crt"), TokenFile: filepath.Join(folder, "admin.token"),
		// A busy machine must not make a client decide offline.
		Timeout: waitLimit, AcquireTimeout: waitLimit, UnreachableAfter: time.Hour, Logger: silent,
	}
	client, err := NewClient(config)
	if err != nil {
		return config, err
	}
	defer client.Close(background)
	// Unlike a request, a report also waits for the node to know its first token.
	if err := client.MustCircuit(Settings{Name: "start"}).Do(background, succeed); err != nil {
		return config, err
	}
	return config, client.Flush(background)
}

// reservePort finds a port from which all offsets are free. As in the other test suites of the
// project, UDP sockets mark them until release.
func reservePort(offsets ...int) (first int, release func()) {
	for {
		first := 7_500 + rand.IntN(2_480) // below those of `brama dev --free-ports`
		var marks []io.Closer
		release := func() {
			for _, mark := range marks {
				mark.Close()
			}
		}
		free := 0
		for _, offset := range offsets {
			address := fmt.Sprintf("127.0.0.1:%d", first+offset)
			if mark, err := net.ListenPacket("udp", address); err == nil {
				marks = append(marks, mark)
				// A trial listener could live on in a child that another goroutine starts.
				if trial, err := net.Dial("tcp", address); err == nil {
					trial.Close()
				} else {
					free++
				}
			}
		}
		if free == len(offsets) {
			return first, release
		}
		release()
	}
}

var silent = slog.New(slog.NewTextHandler(io.Discard, nil))

func needNodeProgram(t testing.TB) {
	t.Helper()
	if nodeProgram == "" {
		t.Skip("BRAMA_BIN must name the node's program: run clients/go/check")
	}
}

func clusterConfig(t testing.TB) Config {
	t.Helper()
	needNodeProgram(t)
	config, err := sharedNode()
	must(t, err)
	return config
}

// unreachableConfig names a port on which nothing listens.
func unreachableConfig(t testing.TB) Config {
	port, release := reservePort(0)
	t.Cleanup(release)
	return Config{Endpoints: []string{fmt.Sprintf("127.0.0.1:%d", port)}, Timeout: 50 * time.Millisecond, Logger: silent}
}

func newClient(t testing.TB, config Config) *Client {
	t.Helper()
	client, err := NewClient(config)
	must(t, err)
	t.Cleanup(func() { client.Close(background) })
	return client
}

func standalone(t testing.TB, settings Settings) *Circuit {
	settings.Name = "pay"
	return newClient(t, Config{Standalone: true, Timeout: waitLimit, Logger: silent}).MustCircuit(settings)
}

// connected is a new circuit of a new client, once the stream has brought its view.
func connected(t testing.TB, settings Settings) *Circuit {
	t.Helper()
	return connectedWith(t, clusterConfig(t), settings)
}

func connectedWith(t testing.TB, config Config, settings Settings) *Circuit {
	t.Helper()
	client := newClient(t, config)
	if settings.Name == "" {
		settings.Name = base.RandomID()
	}
	circuit := client.MustCircuit(settings)
	must(t, circuit.Register(background))
	eventually(t, "the stream", func() bool { return client.Health().Connected })
	return circuit
}

// private points to a field of an internal package. It is for the few tests that need a real node
// or the public API, and also a state that no call can cause or show.
func private[T any](owner any, path ...string) *T {
	value := reflect.ValueOf(owner).Elem()
	for _, name := range path {
		value = value.FieldByName(name)
	}
	return reflect.NewAt(value.Type(), value.Addr().UnsafePointer()).Interface().(*T)
}

// ofGate reads a private field of the circuit's gate, with its lock held.
func ofGate[T any](circuit *Circuit, path ...string) T {
	lock := private[sync.Mutex](circuit.gate, "mu")
	lock.Lock()
	defer lock.Unlock()
	return *private[T](circuit.gate, path...)
}

// stall lets the client find its clock as after SIGSTOP and SIGCONT.
func stall(circuit *Circuit, length time.Duration) {
	lock := private[sync.Mutex](circuit.client.runtime, "stalls", "mu")
	lock.Lock()
	defer lock.Unlock()
	private[atomic.Int64](circuit.client.runtime, "stalls", "lastTick").Add(-int64(length))
}

// muteConfig names a node that accepts connections and never answers.
func muteConfig(t testing.TB) Config {
	mute, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { mute.Close() })
	return Config{Endpoints: []string{mute.Addr().String()}, Timeout: 50 * time.Millisecond, Logger: silent}
}

func succeed(context.Context) error { return nil }

func fail(context.Context) error { return errBoom }

func status(t testing.TB, circuit *Circuit) Status {
	t.Helper()
	found, err := circuit.Status(background)
	must(t, err)
	return found
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t testing.TB, found, expected T) {
	t.Helper()
	if found != expected {
		t.Fatalf("found %+v, expected %+v", found, expected)
	}
}

func matches(t testing.TB, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("found the error %v, expected %v", err, target)
	}
}

func eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitLimit); !holds(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

func receive[T any](t testing.TB, values <-chan T) T {
	t.Helper()
	select {
	case value := <-values:
		return value
	case <-time.After(waitLimit):
		t.Fatal("nothing was sent")
		panic("unreachable")
	}
}
