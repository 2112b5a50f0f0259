package brama

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
	"brama.example/brama.git/clients/go/internal/transport"
)

// Config has the settings of a [Client]. A field with its zero value is read from the environment
// variable in its comment, or has its default.
type Config struct {
	// Endpoints are the nodes, each as host:port or https://host:port (BRAMA_ENDPOINTS, with
	// commas). They are required, except with Standalone.
	Endpoints []string
	// Standalone makes the client work without a cluster (BRAMA_STANDALONE=1).
	Standalone bool

	// Stream can be Off for a proxy that buffers responses (BRAMA_STREAM=false). The client then
	// asks for the states once a second.
	Stream Switch

	// CA is the PEM file of the cluster's certificate authority (BRAMA_CA). It turns TLS on.
	// Without it, https:// trusts the authorities of the system.
	CA string
	// Cert and Key are the PEM files of a client certificate (BRAMA_CERT, BRAMA_KEY). Each new
	// connection reads all three files again.
	Cert, Key string
	// TokenFile has a token with the role report (BRAMA_TOKEN_FILE). Each request reads it again.
	TokenFile string
	// Token serves if there is no TokenFile (BRAMA_TOKEN). Either field goes before both variables.
	Token string

	// Service is the name of this client for the nodes (BRAMA_SERVICE). The default is the name of
	// the program. Only the policies of a stated service follow its deployments by default.
	Service string
	// Timeout limits requests, Flush and Close if their context has no deadline (BRAMA_TIMEOUT).
	// The default is 5 s.
	Timeout time.Duration
	// AcquireTimeout is the longest wait of a guarded call. The default is 1 s.
	AcquireTimeout time.Duration
	// ReportInterval is how long outcomes wait that cannot change a decision. The default is 1 s.
	ReportInterval time.Duration
	// UnreachableAfter is the time without a cluster after which OnUnreachable decides. The
	// default is 3 s.
	UnreachableAfter time.Duration
	// OnUnreachable also decides about a circuit that the cluster refuses or does not have. The
	// default is UnreachableLocal.
	OnUnreachable Unreachable
	// Logger gets the messages of the client. The default is that of package slog.
	Logger *slog.Logger

	// DropLimit makes a call that its caller cancels after so long a failure of the class timeout.
	// By default, cancelled calls are ignored, and five in a row after the same wait throttle this
	// process: see [CauseUnanswered]. With Off, they are only ignored.
	DropLimit time.Duration
	// Classify and Reason choose the class and the reason of a failure, or return "" for the usual
	// one. What a [Failure] states goes first. A reason still loses its secrets.
	Classify, Reason func(err error) string
	// Reasons says what the fleet reads about an error without a chosen reason (BRAMA_REASONS). The
	// default is ReasonsType.
	Reasons Reasons

	// OnCall follows each call that was counted or rejected, in the goroutine that ends the call.
	// duration is the time since the admission, or 0. A panic is logged.
	OnCall func(circuit *Circuit, outcome Outcome, duration time.Duration)
	// OnConnectivity follows the first connection, each change to OnUnreachable, and each return.
	// It runs in the background, in order with all calls of OnStateChange.
	OnConnectivity func(online bool)
	// Observer is told the same as these two functions, and more. The module bramaotel has one for
	// OpenTelemetry.
	Observer Observer

	// WarnUnseen can be Off (BRAMA_WARN_UNSEEN=false). Otherwise the log has one warning for each
	// type of a stream or a lazy query that [Execute] returns, because the client cannot see its end.
	WarnUnseen Switch
}

// Reasons says what the fleet reads about an error.
type Reasons string

// The values of [Config.Reasons].
const (
	ReasonsText Reasons = "text" // The first line of its text, without the secrets that the client finds.
	ReasonsType Reasons = "type" // Its type with its status, errno or code, and nothing of its text.
)

// Unreachable says how a client decides without the cluster.
type Unreachable string

// The values of [Config.OnUnreachable].
const (
	UnreachableLocal  Unreachable = "local"  // A breaker in the process decides.
	UnreachableAllow  Unreachable = "allow"  // All calls are admitted.
	UnreachableReject Unreachable = "reject" // All calls are rejected.
)

// complete fills in variables and defaults, and checks all but endpoints and files.
func (c Config) complete() (Config, error) {
	c.Standalone = c.Standalone || slices.Contains([]string{"1", "true"}, os.Getenv("BRAMA_STANDALONE"))
	if len(c.Endpoints) == 0 {
		c.Endpoints = strings.Split(os.Getenv("BRAMA_ENDPOINTS"), ",")
	}
	if c.Token == "" && c.TokenFile == "" {
		c.Token, c.TokenFile = os.Getenv("BRAMA_TOKEN"), os.Getenv("BRAMA_TOKEN_FILE")
	}
	c.CA = cmp.Or(c.CA, os.Getenv("BRAMA_CA"))
	c.Cert = cmp.Or(c.Cert, os.Getenv("BRAMA_CERT"))
	c.Key = cmp.Or(c.Key, os.Getenv("BRAMA_KEY"))
	// The program can change its folder later.
	for _, file := range []*string{&c.CA, &c.Cert, &c.Key, &c.TokenFile} {
		if absolute, err := filepath.Abs(*file); *file != "" && err == nil {
			*file = absolute
		}
	}
	for _, s := range []struct {
		name, variable string
		value          *Switch
	}{{"Stream", "BRAMA_STREAM", &c.Stream}, {"WarnUnseen", "BRAMA_WARN_UNSEEN", &c.WarnUnseen}} {
		if *s.value == 0 && slices.Contains([]string{"0", "false"}, os.Getenv(s.variable)) {
			*s.value = Off
		} else if *s.value != 0 && *s.value != On && *s.value != Off {
			return c, base.ConfigError("%s must be On or Off, not %d", s.name, *s.value)
		}
	}
	c.Reasons = cmp.Or(c.Reasons, Reasons(os.Getenv("BRAMA_REASONS")), ReasonsType)
	if c.Reasons != ReasonsText && c.Reasons != ReasonsType {
		return c, base.ConfigError("Reasons and BRAMA_REASONS must be text or type, not %q", c.Reasons)
	}
	if !isLimit(c.DropLimit) {
		return c, base.ConfigError("DropLimit must be at least 1ms, not %v", c.DropLimit)
	}
	if c.Service = c.statedService(); c.Service == "" && len(os.Args) > 0 {
		c.Service = filepath.Base(os.Args[0])
	}
	if text := os.Getenv("BRAMA_TIMEOUT"); c.Timeout == 0 && text != "" {
		var err error
		if c.Timeout, err = time.ParseDuration(shortUnits.Replace(text)); err != nil || c.Timeout == 0 {
			return c, base.ConfigError("BRAMA_TIMEOUT must be a time such as 5s or 500ms, not %q", text)
		}
	}
	for _, limit := range []struct {
		name         string
		value        *time.Duration
		preset, most time.Duration
	}{
		{"Timeout", &c.Timeout, 5 * time.Second, time.Minute},
		{"AcquireTimeout", &c.AcquireTimeout, time.Second, time.Minute},
		{"ReportInterval", &c.ReportInterval, time.Second, time.Minute},
		{"UnreachableAfter", &c.UnreachableAfter, 3 * time.Second, time.Hour},
	} {
		*limit.value = cmp.Or(*limit.value, limit.preset)
		if *limit.value < time.Millisecond || *limit.value > limit.most {
			return c, base.ConfigError("%s must be 1ms to %v, not %v", limit.name, limit.most, *limit.value)
		}
	}
	switch c.OnUnreachable = cmp.Or(c.OnUnreachable, UnreachableLocal); c.OnUnreachable {
	case UnreachableLocal, UnreachableAllow, UnreachableReject:
		return c, nil
	}
	return c, base.ConfigError("OnUnreachable must be local, allow or reject, not %q", c.OnUnreachable)
}

func (c Config) statedService() string { return cmp.Or(c.Service, os.Getenv("BRAMA_SERVICE")) }

// shortUnits accepts the units that the command line knows for the same variable.
var shortUnits = strings.NewReplacer(" ", "", "msec", "ms", "millis", "ms",
	"seconds", "s", "second", "s", "secs", "s", "sec", "s", "minutes", "m", "minute", "m", "mins", "m", "min", "m")

// nodes are the endpoints in a random order, so that clients spread over them.
func (c Config) nodes() ([]transport.Endpoint, error) {
	var nodes []transport.Endpoint
	for _, text := range c.Endpoints {
		if text = strings.TrimSpace(text); text == "" {
			continue
		}
		node, ok := transport.ParseEndpoint(text)
		if !ok {
			return nil, base.ConfigError("the endpoint %q must be host:port or https://host:port", outcome.PublicReason(text))
		}
		node.TLS = node.TLS || c.CA != ""
		if !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	if len(nodes) == 0 {
		return nil, base.ConfigError("no endpoints: set Config.Endpoints or BRAMA_ENDPOINTS. " +
			"To work without a cluster, set Config.Standalone or BRAMA_STANDALONE=1")
	}
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes, nil
}

// settings are the part of a complete Config that the internal packages need.
func (c Config) settings() *base.Settings {
	return &base.Settings{
		Standalone: c.Standalone, UsesStream: c.Stream != Off, HidesTexts: c.Reasons == ReasonsType,
		OnUnreachable: base.Unreachable(c.OnUnreachable), Timeout: c.Timeout, AcquireTimeout: c.AcquireTimeout,
		ReportInterval: c.ReportInterval, UnreachableAfter: c.UnreachableAfter,
	}
}
