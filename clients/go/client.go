package brama

import (
	"sync"
	"sync/atomic"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
	"brama.example/brama.git/clients/go/internal/session"
	"brama.example/brama.git/clients/go/internal/transport"
)

// A Client connects the circuits of a process to the cluster. A program needs only one.
type Client struct {
	config    Config
	settings  *base.Settings
	log       *base.Log
	runtime   *session.Runtime
	unseen    *outcome.Unseen
	callbacks base.Mailbox
	closing   atomic.Bool

	// declaring makes the first declaration of a circuit one step.
	declaring sync.Mutex
	// The limit of circuits, and how many have stayed at the last forgetting. Both need declaring.
	maxCircuits, kept int
	// The number of circuits so far, which is the clock of their last uses.
	added atomic.Uint64
	// The program has stated Config.Service.
	hasService bool

	mu            sync.RWMutex
	circuits      map[base.Name]*sharedCircuit
	subscriptions []*Subscription
	// The options of which a standalone client has warned.
	ignoredOptions map[string]bool
}

// NewClient returns a client without waiting for the cluster. It connects when it has a circuit.
// Each error matches [ErrConfig].
func NewClient(config Config) (*Client, error) {
	c, err := assembleClient(config)
	if err == nil {
		c.runtime.Start()
	}
	return c, err
}

// assembleClient starts nothing.
func assembleClient(config Config) (*Client, error) {
	hasService := config.statedService() != ""
	config, err := config.complete()
	if err != nil {
		return nil, err
	}
	c := &Client{
		maxCircuits: maxCircuits, hasService: hasService,
		config: config, settings: config.settings(),
		circuits: map[base.Name]*sharedCircuit{}, ignoredOptions: map[string]bool{},
	}
	options := session.Options{
		Settings: c.settings, Logger: config.Logger, PublicError: publicError,
		Service: config.Service, Version: Version, NewError: newRejectedError,
		Credentials: transport.Credentials{CA: config.CA, Cert: config.Cert, Key: config.Key, Token: config.Token, TokenFile: config.TokenFile},
	}
	if !config.Standalone {
		if options.Endpoints, err = config.nodes(); err != nil {
			return nil, err
		}
		if err := options.Credentials.Check(options.Endpoints); err != nil {
			return nil, err
		}
	}
	if config.OnConnectivity != nil || config.Observer != nil {
		options.OnConnectivity = c.onConnectivity
	}
	c.runtime = session.NewRuntime(options)
	c.log = c.runtime.Log()
	c.unseen = outcome.NewUnseen(c.log, config.WarnUnseen != Off)
	c.callbacks.Spawn, c.callbacks.OnLoss = c.runtime.Spawn, func() { c.log.Warn("a callback is too slow, and has missed changes") }
	return c, nil
}
