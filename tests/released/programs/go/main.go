// This program makes guarded calls for the comparison of two clients.
// tests/released/programs/README.md specifies its commands.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	brama "brama.example/brama.git/clients/go"
)

type event = map[string]any

type millis float64

func (m millis) duration() time.Duration { return time.Duration(m * millis(time.Millisecond)) }

type command struct {
	ID                                       int
	Do, Client, Endpoint, Circuit, Way, Work string
	Error                                    string
	Calls                                    []string
	Adaptive, Fallback, Nested, Group        bool

	MaxAttempts int    `json:"max_attempts"`
	Timeout     millis `json:"timeout_ms"`
	Expiry      millis `json:"expiry_ms"`
	Limit       millis `json:"limit_ms"`
}

type client struct {
	*brama.Client
	isStandalone bool
}

// A program has what the commands name. Only the goroutine that reads them uses it.
type program struct {
	clients map[string]client
	guards  map[string]*guard
	callers map[string]*caller
}

// A request is the part of a command that can wait.
type request func(context.Context) error

var output sync.Mutex

func emit(e event) {
	output.Lock()
	defer output.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(e); err != nil {
		log.Fatal(err)
	}
}

func main() {
	slog.SetLogLoggerLevel(slog.LevelError)
	lacks := map[string][]string{}
	for name, way := range ways {
		lacks[name] = way.lacks
	}
	emit(event{"event": "ways", "ways": lacks, "errors": append(slices.Collect(maps.Keys(shapes)), returnedResponse)})
	p := program{map[string]client{}, map[string]*guard{}, map[string]*caller{}}
	for input := json.NewDecoder(os.Stdin); ; {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		p.obey(&c)
	}
}

func (p *program) obey(c *command) {
	switch c.Do {
	case "call":
		maps.Copy(p.callers, startCallers(p.guards[c.Circuit], c))
	case "release", "feed", "cancel":
		for _, name := range c.Calls {
			if caller := p.callers[name]; caller != nil {
				map[string]func(){"release": caller.release, "feed": caller.feed, "cancel": caller.cancel}[c.Do]()
			}
		}
	default:
		done := event{"event": "done", "id": c.ID}
		rest, err := p.begin(c, done)
		go func() {
			if rest != nil {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				err = rest(ctx)
			}
			if err != nil {
				done["error"] = err.Error()
			}
			emit(done)
		}()
	}
}

// begin returns no request if the command is complete.
func (p *program) begin(c *command, done event) (request, error) {
	owner, named := p.clients[c.Client], p.guards[c.Circuit]
	switch c.Do {
	case "connect":
		return nil, p.connect(c)
	case "declare":
		return p.declare(owner, c)
	case "open":
		return func(ctx context.Context) error { return named.circuit.Open(ctx, "test", c.Expiry.duration()) }, nil
	case "state":
		done["state"] = named.circuit.State()
		return nil, nil
	case "flush":
		return owner.Flush, nil
	case "close":
		delete(p.clients, c.Client)
		maps.DeleteFunc(p.guards, func(_ string, g *guard) bool { return g.client == c.Client })
		maps.DeleteFunc(p.callers, func(_ string, other *caller) bool { return other.guard.client == c.Client })
		return owner.Close, nil
	case "ping":
		return nil, nil
	}
	return nil, fmt.Errorf("there is no command %q", c.Do)
}

func (p *program) connect(c *command) error {
	config := brama.Config{
		Standalone: c.Endpoint == "",
		OnCall: func(circuit *brama.Circuit, outcome brama.Outcome, _ time.Duration) {
			emit(event{"event": "counted", "circuit": circuit.Name(), "outcome": outcome})
		},
	}
	if !config.Standalone {
		config.Endpoints = []string{c.Endpoint}
	}
	connected, err := brama.NewClient(config)
	p.clients[c.Client] = client{connected, config.Standalone}
	return err
}

func (p *program) declare(owner client, c *command) (request, error) {
	policy := brama.Policy{MaxAttempts: c.MaxAttempts}
	if c.Adaptive {
		policy.Adaptive = brama.On
	}
	circuit, err := owner.Circuit(brama.Settings{Name: c.Circuit, Policy: policy, Timeout: c.Timeout.duration()})
	p.guards[c.Circuit] = &guard{c.Client, circuit, ways[c.Way], c.Fallback}
	if err != nil || owner.isStandalone {
		return nil, err
	}
	return circuit.Register, nil
}
