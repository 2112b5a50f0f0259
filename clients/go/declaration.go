package brama

import (
	"maps"
	"reflect"
	"sync"
	"sync/atomic"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// A sharedCircuit is what all declarations of one circuit have in common.
type sharedCircuit struct {
	client    *Client
	name      base.Name
	gate      *admission.Gate
	results   outcome.FirstType
	redirects redirects
	timeouts  timeouts
	// The latest body that nobody has read or closed yet, or nil.
	unread atomic.Pointer[download]
	// The value of Client.added at the last use.
	usedAt atomic.Uint64

	// mu puts the declarations in order. It is taken before the lock of the gate.
	mu       sync.Mutex
	declared declaration

	// listening is taken after the lock of the gate.
	listening sync.Mutex
	listeners []listener
}

// A declaration is the sum of the Settings of one circuit so far.
type declaration struct {
	policy       Policy
	registration admission.Registration
	// The options that the offline breaker lacks.
	clusterOnly []string
	keepsPolicy bool
}

func (c *Client) findCircuit(circuit base.Name) *sharedCircuit {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.circuits[circuit]
}

// addCircuit returns the known circuit if there is one. onChange can be nil.
func (c *Client) addCircuit(circuit base.Name, declared declaration, onChange listener) *sharedCircuit {
	c.declaring.Lock()
	defer c.declaring.Unlock()
	if known := c.findCircuit(circuit); known != nil {
		return known
	}
	// Only the holder of declaring changes the map.
	if len(c.circuits) >= max(c.maxCircuits, c.kept+c.maxCircuits/2) {
		c.forgetIdle()
	}
	added := &sharedCircuit{client: c, name: circuit, declared: declared, listeners: withListener(nil, onChange)}
	added.timeouts.alarm.Ring = added.timeouts.expire
	added.usedAt.Store(c.added.Add(1))
	added.gate = c.runtime.AddGate(circuit, declared.registration, added.announce)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.circuits[circuit] = added
	return added
}

// declare changes nothing if the settings are invalid. It returns the options that the offline
// breaker lacks.
func (c *Client) declare(circuit base.Name, settings *Settings) (*sharedCircuit, []string, error) {
	for {
		shared := c.findCircuit(circuit)
		if shared == nil || shared.gate.IsForgotten() {
			declared, err := declaration{}.with(settings, c)
			if err != nil {
				return nil, nil, err
			}
			shared = c.addCircuit(circuit, declared, settings.OnStateChange)
		}
		if clusterOnly, isDone, err := shared.declare(settings); isDone {
			return shared, clusterOnly, err
		}
	}
}

// declare is not done if the client has just forgotten s.
func (s *sharedCircuit) declare(settings *Settings) (clusterOnly []string, isDone bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gate.IsForgotten() {
		return nil, false, nil
	}
	declared, err := s.declared.with(settings, s.client)
	if err != nil {
		return nil, true, err
	}
	s.markUsed()
	s.listening.Lock()
	s.listeners = withListener(s.listeners, settings.OnStateChange)
	s.listening.Unlock()
	s.declared = declared
	s.gate.Declare(declared.registration)
	return declared.clusterOnly, true, nil
}

// with is the declaration after further settings.
func (d declaration) with(settings *Settings, client *Client) (declaration, error) {
	r, standalone := &d.registration, client.config.Standalone
	samePolicy := reflect.DeepEqual(settings.Policy, Policy{}) || reflect.DeepEqual(settings.Policy, d.policy)
	sameMetadata := len(settings.Metadata) == 0 || maps.Equal(settings.Metadata, r.Metadata)
	isFirst := r.OfflineRules == nil
	if !isFirst && samePolicy && sameMetadata && (r.Follows || !settings.FollowDeployment) && (d.keepsPolicy || !settings.KeepPolicy) {
		return d, nil
	}
	r.Follows, d.keepsPolicy = r.Follows || settings.FollowDeployment, d.keepsPolicy || settings.KeepPolicy
	if !samePolicy {
		d.policy = settings.Policy
		d.policy.Classes = maps.Clone(d.policy.Classes)
	}
	if !sameMetadata {
		r.Metadata = maps.Clone(settings.Metadata)
	}
	for key, value := range r.Metadata {
		if len(r.Metadata) > 32 || key == "" || len(key) > 64 || len(value) > 1024 {
			return d, base.ConfigError("Metadata can have 32 entries, with keys of 1 to 64 bytes and values of 1 KiB")
		}
	}
	encoded, err := d.policy.encode()
	if err != nil {
		return d, err
	}
	d.clusterOnly = d.policy.clusterOnly(encoded)
	if len(encoded) > 0 || r.Follows {
		r.Policy = base.Encode(encoded)
	}
	policy := d.policy
	r.FollowsByDefault = len(encoded) > 0 && client.hasService && !r.Follows && !d.keepsPolicy
	r.IsAdaptive, r.Classes = policy.Adaptive == On, policy.classRules()
	r.OfflineRules = func(defaults admission.OfflineRules) admission.OfflineRules {
		return policy.offlineRules(defaults, standalone)
	}
	return d, nil
}

// warnOfIgnoredOptions keeps a test from passing by a rule that only a cluster has.
func (c *Client) warnOfIgnoredOptions(circuit base.Name, options []string) {
	for _, option := range options {
		c.mu.Lock()
		known := c.ignoredOptions[option]
		c.ignoredOptions[option] = true
		c.mu.Unlock()
		if !known {
			c.log.Logger().Warn("brama: a standalone client ignores an option of the policy", "option", option, "circuit", circuit.String())
		}
	}
}
