// This program lets the judge of SDKs make guarded calls. tests/integrations/sdks/README.md specifies its
// requests.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	brama "brama.example/brama.git/clients/go"
)

type answer = map[string]any

// A target has one instance of its library.
type target struct {
	Library, URL string
	TimeoutMs    int64 `json:"timeout_ms"`
}

type request struct {
	target
	Op, Circuit string
	Stream      bool
	Statement   string
	Command     []any
}

type driver struct {
	client    *brama.Client
	instances map[target]guardedCall
}

func main() {
	client, err := brama.NewClient(brama.Config{Timeout: 30 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(context.Background())
	d := driver{client, map[target]guardedCall{}}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if err := input.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := d.run(context.Background(), &r)
		if err != nil {
			result = answer{"error": err.Error()}
		}
		if err := output.Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}

func (d *driver) run(ctx context.Context, r *request) (answer, error) {
	switch r.Op {
	case "libraries":
		apis, streams := answer{}, []string{}
		for name, library := range libraries {
			if apis[name] = library.api; library.streams {
				streams = append(streams, name)
			}
		}
		for name, database := range databases {
			apis[name] = database.api
		}
		return answer{"apis": apis, "streams": streams}, nil
	case "register":
		return answer{}, d.circuit(r).Register(ctx)
	case "call":
		return d.call(ctx, r)
	case "flush":
		return answer{}, d.client.Flush(ctx)
	}
	return nil, fmt.Errorf("there is no operation %q", r.Op)
}

func (d *driver) circuit(r *request) *brama.Circuit {
	return d.client.MustCircuit(brama.Settings{Name: r.Circuit, Policy: brama.Policy{Adaptive: brama.On}})
}

func (d *driver) call(ctx context.Context, r *request) (answer, error) {
	if database, isKnown := databases[r.Library]; isKnown {
		return database.call(ctx, d.circuit(r), r)
	}
	library, isKnown := libraries[r.Library]
	if !isKnown {
		return nil, fmt.Errorf("there is no library %q", r.Library)
	} else if !strings.HasPrefix(r.URL, "http://127.0.0.1:") || strings.Contains(r.URL, "@") {
		return nil, fmt.Errorf("%q is not on the loopback interface", r.URL)
	}
	if d.instances[r.target] == nil {
		// Unlike the default one, this transport uses no proxy.
		web := &http.Client{Transport: &http.Transport{}, Timeout: time.Duration(r.TimeoutMs) * time.Millisecond}
		d.instances[r.target] = library.connect(r.URL, web)
	}
	return resultOf(d.instances[r.target](ctx, d.circuit(r), r.Stream)), nil
}

func resultOf(err error) answer {
	switch {
	case err == nil:
		return answer{"result": "ok"}
	case errors.Is(err, brama.ErrRejected):
		return answer{"result": "rejected"}
	default:
		return answer{"result": "error", "text": err.Error()}
	}
}
