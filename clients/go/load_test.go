package brama

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func limited(t testing.TB, limit *base.ViewLimit, counts bool) *Circuit {
	config := muteConfig(t)
	config.UnreachableAfter = time.Hour
	circuit := newClient(t, config).MustCircuit(Settings{Name: "pay"})
	message := base.CircuitView{Admit: base.AdmitAll, State: base.StateClosed, Generation: 1, Limit: limit, Report: &base.Reporting{Load: counts}}
	if limit != nil {
		message.Shedding = &base.Shedding{Share: 0, Reason: "overload"}
	}
	circuit.gate.OnView(&message, true)
	circuit.gate.SetOfflineAt(base.Never)
	return circuit
}

func TestALimitReplacesTheShareWhileTheClientIsOnline(t *testing.T) {
	circuit := limited(t, &base.ViewLimit{Running: 1, Share: 1}, true)
	ctx, cancel := context.WithTimeout(background, time.Hour)
	defer cancel()
	call, err := circuit.Allow(ctx)
	must(t, err)
	equal(t, circuit.Do(background, succeed) != nil, true)
	equal(t, (private[atomic.Int64](circuit.gate, "load", "timeoutMs").Load()+30_000)/60_000, 60)
	call.Ignore()
	_, err = circuit.Allow(background)
	must(t, err)
	circuit.gate.SetOfflineAt(0)
	must(t, circuit.Do(background, succeed))
}

func TestOnlyCallsInsideARunningCallShareItsSlot(t *testing.T) {
	circuit := limited(t, &base.ViewLimit{Running: 1, Share: 1}, true)
	other := limited(t, nil, true)
	elsewhere := func(ctx context.Context) error {
		result := make(chan error)
		go func() { result <- circuit.Do(ctx, succeed) }()
		return <-result
	}
	var inner Call
	must(t, circuit.Do(background, func(ctx context.Context) (err error) {
		must(t, circuit.Do(background, func(context.Context) error { return circuit.Do(background, succeed) }))
		must(t, other.Do(ctx, elsewhere))
		equal(t, elsewhere(background) != nil, true)
		equal(t, other.Do(background, elsewhere) != nil, true)
		inner, err = circuit.Allow(ctx)
		return err
	}))
	defer inner.Ignore()
	_, err := circuit.Allow(background)
	must(t, err)
	equal(t, circuit.Do(inner.Context(), succeed) != nil, true)
}

func TestAnInnerCallPassesALaterLimitButNoOpening(t *testing.T) {
	circuit := limited(t, nil, true)
	outer, err := circuit.Allow(background)
	must(t, err)
	view := base.CircuitView{Admit: base.AdmitAll, State: base.StateClosed, Generation: 1, Report: &base.Reporting{Load: true}}
	view.Limit, view.Shedding = &base.ViewLimit{Running: 1}, &base.Shedding{Share: 0, Reason: "overload"}
	circuit.gate.OnView(&view, true)
	must(t, circuit.Do(outer.Context(), succeed))
	circuit.gate.OnView(&base.CircuitView{Admit: base.AdmitNone, State: base.StateOpen, Generation: 2}, true)
	equal(t, circuit.Do(outer.Context(), succeed) != nil, true)
}
