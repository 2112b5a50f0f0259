package brama

import (
	"cmp"
	"math"
	"slices"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// Values for the fields of a [Policy].
const (
	// Off turns a rule or an option off, also if the cluster's defaults have it on.
	Off = -1
	// On turns a [Switch] on.
	On Switch = 1
	// Never is the expiry of a circuit that only an operator closes.
	Never time.Duration = -1
	// Ignored is the rule of a class whose failures count as ignored calls.
	Ignored = -2
)

// A Switch is On, Off, or inherited.
type Switch int

// Policy has the options of docs/reference/policies.md. A field with its zero value is inherited
// from the cluster. The comments give the built-in defaults. The cluster checks the exact limits.
type Policy struct {
	// MaxAttempts is the number of consecutive failures that open the circuit, or Off (5).
	MaxAttempts int
	// Expiry is how long the circuit stays open, or Never (60 s).
	Expiry time.Duration
	// ProgressiveExpiry makes each open period in a row longer (off).
	ProgressiveExpiry Switch
	// InitialExpiry and MaxExpiry are the first and the longest of those (1 and 10 times Expiry).
	InitialExpiry, MaxExpiry time.Duration
	// BackoffFactor is the factor between two of those (2).
	BackoffFactor float64
	// ExpiryJitter lengthens each open period by a random part of up to this share (off).
	ExpiryJitter float64

	// HalfOpenMaxProbes is the number of concurrent probes in the whole fleet (1).
	HalfOpenMaxProbes int
	// HalfOpenSuccesses and HalfOpenFailures are the probes that close and open the circuit (1).
	HalfOpenSuccesses, HalfOpenFailures int
	// HalfOpenTimeout is how long the circuit can be half-open (off).
	HalfOpenTimeout time.Duration
	// HalfOpenTimeoutTo is the state after that (StateOpen).
	HalfOpenTimeoutTo State
	// ProbeTimeout is the time after which a probe without a result is given up (30 s).
	ProbeTimeout time.Duration

	// Window has the calls for the rates and for FailureCountThreshold (10 s).
	Window time.Duration
	// WindowCalls takes the place of Window: the window has so many of the last calls.
	WindowCalls int
	// MinimumCalls is the number of calls in the window that the rates need (20).
	MinimumCalls int
	// FailureRateThreshold is the share of failed calls that opens the circuit, up to 1 (off).
	FailureRateThreshold float64
	// FailureCountThreshold is the number of failed calls that open the circuit (off).
	FailureCountThreshold int

	// SlowCallDuration is the time after which a call is slow (off).
	SlowCallDuration time.Duration
	// SlowCallRateThreshold is the share of slow calls that opens the circuit (1).
	SlowCallRateThreshold float64
	// SlowAsFailure counts slow calls as failures in the window (off).
	SlowAsFailure Switch

	// MinReporters is the number of clients from which the failures must come (1).
	MinReporters int
	// Classes has for each class of failures its own MaxAttempts, Off or Ignored. "4xx" and "5xx"
	// each have one count for their statuses that have no rule.
	Classes map[string]int
	// RampDuration is the time after closing until the circuit admits all calls (off).
	RampDuration time.Duration
	// RampMin is the share of calls that it admits first (0.1).
	RampMin float64
	// HonorRetryAfter lets a failure with a RetryAfter open the circuit for that time (off).
	HonorRetryAfter Switch
	// Adaptive sheds load by the results of the whole fleet, instead of opening for all.
	Adaptive Switch
	// WindowPerClient lets MinimumCalls and a window of calls grow with the number of clients (off).
	WindowPerClient Switch
}

// encode is the message Policy of types.proto.
func (p Policy) encode() (base.Object, error) {
	e := policyEncoder{fields: base.Object{}}
	e.count("max_attempts", p.MaxAttempts, uint32(math.MaxUint32))
	e.count("half_open_max_probes", p.HalfOpenMaxProbes, nil)
	e.count("half_open_successes", p.HalfOpenSuccesses, nil)
	e.count("half_open_failures", p.HalfOpenFailures, nil)
	e.count("minimum_calls", p.MinimumCalls, nil)
	e.count("failure_count_threshold", p.FailureCountThreshold, 0)
	e.count("min_reporters", p.MinReporters, nil)
	e.duration("initial_expiry_ms", p.InitialExpiry, nil)
	e.duration("max_expiry_ms", p.MaxExpiry, nil)
	e.duration("half_open_timeout_ms", p.HalfOpenTimeout, 0)
	e.duration("probe_timeout_ms", p.ProbeTimeout, nil)
	e.duration("slow_call_duration_ms", p.SlowCallDuration, 0)
	e.duration("ramp_duration_ms", p.RampDuration, 0)
	e.number("backoff_factor", p.BackoffFactor, 100, nil)
	e.number("expiry_jitter", p.ExpiryJitter, 1, 0)
	e.number("failure_rate_threshold", p.FailureRateThreshold, 1, 0)
	e.number("slow_call_rate_threshold", p.SlowCallRateThreshold, 1, nil)
	e.number("ramp_min", p.RampMin, 1, nil)
	e.choice("expiry_strategy", p.ProgressiveExpiry, "progressive", "fixed")
	e.choice("slow_as_failure", p.SlowAsFailure, true, false)
	e.choice("honor_retry_after", p.HonorRetryAfter, true, false)
	e.choice("adaptive", p.Adaptive, true, false)
	e.choice("window_per_client", p.WindowPerClient, true, false)
	setOption(&e, "expiry", p.Expiry, p.Expiry >= time.Millisecond, base.Object{"ms": p.Expiry.Milliseconds()},
		base.Object{"never": true}, durationRule)
	setOption(&e, "window", p.Window, p.Window >= time.Millisecond, base.Object{"ms": p.Window.Milliseconds()},
		nil, durationRule)
	setOption(&e, "window", p.WindowCalls, isCount(p.WindowCalls) && p.Window == 0, base.Object{"calls": p.WindowCalls},
		nil, "a positive number of calls, or a time, but not both")
	switch p.HalfOpenTimeoutTo {
	case "":
	case StateOpen, StateClosed:
		e.fields["half_open_timeout_to"] = p.HalfOpenTimeoutTo
	default:
		return nil, base.ConfigError("HalfOpenTimeoutTo must be open or closed, not %q", p.HalfOpenTimeoutTo)
	}
	if len(p.Classes) > admission.MaxClasses {
		return nil, base.ConfigError("a policy can have %d classes, not %d", admission.MaxClasses, len(p.Classes))
	} else if p.Classes != nil {
		rules := base.Object{}
		for class, rule := range p.Classes {
			switch {
			case len(class) > outcome.MaxClassBytes || !isName(class):
				return nil, base.ConfigError("the class %.80q must be 1 to 64 bytes without control characters", class)
			case rule == Ignored:
				rules[class] = base.Object{"ignored": true}
			case rule == Off || isCount(rule):
				rules[class] = base.Object{"max_attempts": uint32(rule)} // Off becomes the largest value.
			default:
				return nil, base.ConfigError("the class %q needs a positive number, Off or Ignored, not %d", class, rule)
			}
		}
		e.fields["classes"] = base.Object{"rules": rules}
	}
	return e.fields, e.err
}

// durationRule refuses a number without a unit, which is a few nanoseconds.
const durationRule = "at least 1ms"

// A policyEncoder keeps the first error. The last argument of each method is the value for Off, or
// nil if the option cannot be off.
type policyEncoder struct {
	fields base.Object
	err    error
}

func (e *policyEncoder) count(key string, value int, off any) {
	setOption(e, key, value, isCount(value), value, off, "a positive number of 32 bits")
}

func (e *policyEncoder) duration(key string, value time.Duration, off any) {
	setOption(e, key, value, value >= time.Millisecond, value.Milliseconds(), off, durationRule)
}

func (e *policyEncoder) number(key string, value, most float64, off any) {
	setOption(e, key, value, value > 0 && value <= most, value, off, "a share up to 1, or a factor up to 100")
}

func (e *policyEncoder) choice(key string, value Switch, on, off any) {
	setOption(e, key, value, value == On, on, off, "On or Off")
}

func setOption[T ~int | ~int64 | ~float64](e *policyEncoder, key string, value T, valid bool, on, off any, rule string) {
	switch {
	case value == 0:
	case valid:
		e.fields[key] = on
	case value == Off && off != nil:
		e.fields[key] = off
	case e.err == nil:
		e.err = base.ConfigError("the option %s of the policy must be %s, not %v", key, rule, value)
	}
}

func isCount(value int) bool { return value > 0 && int64(value) <= math.MaxUint32 }

// The longest opening of an adaptive circuit that decides alone.
const adaptivePause = 3 * time.Second

// offlineRules are those of a circuit that the cluster does not have: p over the defaults. A
// standalone client ignores the options of clusterOnly.
func (p Policy) offlineRules(rules admission.OfflineRules, standalone bool) admission.OfflineRules {
	rules.Failures = max(cmp.Or(p.MaxAttempts, rules.Failures), 0)
	rules.Rate = max(cmp.Or(p.FailureRateThreshold, rules.Rate), 0)
	rules.MinCalls = min(cmp.Or(p.MinimumCalls, rules.MinCalls), cmp.Or(p.WindowCalls, math.MaxInt))
	rules.Window = cmp.Or(p.Window, rules.Window)
	if rules.Open = cmp.Or(p.Expiry, rules.Open); p.Expiry == Never {
		rules.Open = base.Forever
	}
	if standalone {
		return rules
	}
	if limit := p.FailureCountThreshold; limit > 0 {
		rules.Failures = min(cmp.Or(rules.Failures, limit), limit)
	}
	if p.ProgressiveExpiry == On {
		rules.Open = min(cmp.Or(p.InitialExpiry, rules.Open), cmp.Or(p.MaxExpiry, base.Forever))
	}
	if p.Adaptive == On {
		rules.Open = min(rules.Open, adaptivePause)
	}
	return rules
}

// clusterOnly are the encoded options that the offline breaker lacks, unless they are off.
func (p Policy) clusterOnly(encoded base.Object) (options []string) {
	for option, value := range encoded {
		switch option {
		case "max_attempts", "expiry", "failure_rate_threshold", "minimum_calls", "classes":
		case "window":
			if p.WindowCalls != 0 {
				options = append(options, "window_calls")
			}
		default:
			if value != 0 && value != false && value != "fixed" {
				options = append(options, option)
			}
		}
	}
	slices.Sort(options)
	return options
}

func (p Policy) classRules() map[string]base.ClassRule {
	rules := make(map[string]base.ClassRule, len(p.Classes))
	for class, rule := range p.Classes {
		rules[class] = base.ClassRule{Ignored: rule == Ignored, HoldAfter: uint32(max(rule, 0))}
	}
	return rules
}
