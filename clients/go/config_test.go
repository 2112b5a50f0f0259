package brama

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/transport"
)

func TestInvalidConfigsAreRefused(t *testing.T) {
	local := []string{"127.0.0.1:1"}
	for part, config := range map[string]Config{
		"BRAMA_ENDPOINTS":       {},
		`"node" must be`:        {Endpoints: []string{"node"}},
		`"node:70000" must be`:  {Endpoints: []string{"node:70000"}},
		`"ftp://node:1" must`:   {Endpoints: []string{"ftp://node:1"}},
		`"https://node:1" must`: {Endpoints: []string{"https://me:secret@node:1"}},
		"needs TLS to node:1":   {Endpoints: []string{"node:1"}, Token: "secret"},
		"needs TLS to 127":      {Endpoints: local, Cert: "client.crt"},
		"one line":              {Endpoints: local, Token: "a\nb"},
		"token file":            {Endpoints: local, TokenFile: "missing"},
		"PEM format":            {Endpoints: local, CA: "go.mod"},
		"AcquireTimeout":        {Endpoints: local, AcquireTimeout: 5},
		"BRAMA_REASONS":         {Endpoints: local, Reasons: "none"},
		"DropLimit":             {Endpoints: local, DropLimit: 5},
		"OnUnreachable":         {Endpoints: local, OnUnreachable: "guess"},
	} {
		_, err := NewClient(config)
		matches(t, err, ErrConfig)
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q lacks %q", err, part)
		}
	}
}

func TestFieldsGoBeforeVariables(t *testing.T) {
	t.Setenv("BRAMA_ENDPOINTS", "https://a, [::1]:7401,")
	t.Setenv("BRAMA_TIMEOUT", "2 sec 500ms")
	t.Setenv("BRAMA_TOKEN_FILE", "other")
	t.Setenv("BRAMA_SERVICE", "checkout")
	t.Setenv("BRAMA_STREAM", "false")
	config, err := Config{Stream: On, Token: "own"}.complete()
	must(t, err)
	equal(t, config.Timeout, 2500*time.Millisecond)
	equal(t, config.TokenFile, "")
	equal(t, config.Service, "checkout")
	equal(t, config.Stream, On)
	nodes, err := config.nodes()
	must(t, err)
	equal(t, len(nodes), 2)
	equal(t, slices.Contains(nodes, transport.Endpoint{Host: "a", Address: "a:443", TLS: true}), true)
	equal(t, slices.Contains(nodes, transport.Endpoint{Host: "::1", Address: "[::1]:7401"}), true)
}

func TestInvalidCircuitsAreRefused(t *testing.T) {
	client := newClient(t, Config{Standalone: true})
	client.MustCircuit(Settings{Name: "known"})
	for _, settings := range []Settings{
		{},
		{Name: "a\n"},
		{Name: "\xff"},
		{Name: "a", Scope: strings.Repeat("x", 256)},
		{Name: "a", Metadata: map[string]string{"": "x"}},
		{Name: "a", Timeout: 30},
		{Name: "a", Policy: Policy{Expiry: 30}},
		{Name: "a", Policy: Policy{MinimumCalls: Off}},
		{Name: "a", Policy: Policy{FailureRateThreshold: 50}},
		{Name: "a", Policy: Policy{RampMin: math.NaN()}},
		{Name: "a", Policy: Policy{Window: time.Second, WindowCalls: 10}},
		{Name: "a", Policy: Policy{HalfOpenTimeoutTo: StateHalfOpen}},
		{Name: "a", Policy: Policy{Classes: map[string]int{"timeout": 0}}},
		{Name: "known", Policy: Policy{MaxAttempts: -5}},
	} {
		_, err := client.Circuit(settings)
		matches(t, err, ErrConfig)
	}
}

func TestDeclarationsShareOneState(t *testing.T) {
	client := newClient(t, Config{Standalone: true})
	first := client.MustCircuit(Settings{Name: "pay"})
	client.MustCircuit(Settings{Name: "pay", Policy: Policy{MaxAttempts: 1}})
	client.MustCircuit(Settings{Name: "pay"}).Do(background, fail)
	equal(t, first.State(), StateOpen)
	equal(t, client.MustCircuit(Settings{Name: "pay", Scope: "eu"}).State(), StateClosed)
}
