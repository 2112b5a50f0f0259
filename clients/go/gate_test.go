package brama

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

// A fakeClient is all parts of an environment. It sends no report, and grants one permit.
type fakeClient struct {
	isAlone bool
	permits atomic.Int32
}

func (c *fakeClient) IsAlone() bool                     { return c.isAlone }
func (*fakeClient) IsUnreachable() bool                 { return false }
func (*fakeClient) LacksQuorum(instant) bool            { return false }
func (*fakeClient) ClusterID() string                   { return "cluster" }
func (*fakeClient) MaxShare() float64                   { return 1 }
func (*fakeClient) CrowdDelay() time.Duration           { return 0 }
func (*fakeClient) ReportInterval() time.Duration       { return time.Second }
func (*fakeClient) Hurry(*gate, urgency)                {}
func (*fakeClient) ReportRateAt(*gate, instant)         {}
func (*fakeClient) ReportWithin(time.Duration, instant) {}
func (*fakeClient) IsOwn(string) bool                   { return false }
func (*fakeClient) Register(*gate)                      {}
func (*fakeClient) CheckAt(*gate, instant)              {}
func (*fakeClient) IsStopped() bool                     { return false }

func (*fakeClient) Spawn(work func(context.Context)) bool {
	go work(background)
	return true
}

func (c *fakeClient) AskForPermit(g *gate) bool {
	text := `{"answer": {"generation": 1}, "pause_ms": 3600000}`
	if c.permits.Add(1) == 1 {
		text = `{"answer": {"generation": 1, "admitted": true, "permit_id": "a"}}`
	}
	answer := permitAnswer{AskedAt: clock()}
	if err := json.Unmarshal([]byte(text), &answer.Result); err != nil {
		panic(err)
	}
	return c.Spawn(func(life context.Context) { g.onPermitAnswer(life, answer) })
}

// A refusal is the error of a rejected call.
type refusal struct{ gateRejection }

func (r *refusal) Error() string { return string(r.Cause) }

func newEnvironment(standalone bool, log io.Writer) *environment {
	client := &fakeClient{isAlone: standalone}
	return &environment{
		Settings: &clientSettings{
			Standalone: standalone, OnUnreachable: unreachableLocal, AcquireTimeout: waitLimit, UnreachableAfter: time.Hour,
		},
		Stalls: &stalls{}, Cluster: client, Reporter: client, Requester: client, Timekeeper: client,
		RejectionLog: newRejectionLog(newLog(slog.New(slog.NewTextHandler(log, nil)), nil), client),
		NewError:     func(r gateRejection) error { return &refusal{r} },
	}
}

func gateIn(env *environment, circuit string) *gate {
	declared := registration{OfflineRules: func(defaults offlineRules) offlineRules { return defaults }}
	return newGate(env, name{Identifier: circuit}, declared, func(_, _ circuitState, _ string) {})
}

func standaloneGate() *gate { return gateIn(newEnvironment(true, io.Discard), "pay") }

// streamedGate has got this view from a stream.
func streamedGate(message circuitView) *gate {
	g := gateIn(newEnvironment(false, io.Discard), "pay")
	g.onView(&message, true)
	g.setOfflineAt(never)
	return g
}

func admitted(t *testing.T, g *gate) *ticket {
	t.Helper()
	call := &ticket{}
	must(t, g.admit(background, call, 0))
	return call
}

func refused(t *testing.T, ctx context.Context, g *gate) gateRejection {
	t.Helper()
	var found *refusal
	equal(t, errors.As(g.admit(ctx, &ticket{}, 0), &found), true)
	return found.gateRejection
}

// halfOpenAlone begins a new half-open period of a standalone gate.
func halfOpenAlone(t *testing.T, g *gate) *gate {
	g.openAlone("test", time.Nanosecond)
	eventually(t, "the expiry", func() bool { return g.currentState() == stateHalfOpen })
	return g
}

func TestCallsObeyAStateBeforeItsListenerIsNotified(t *testing.T) {
	g := standaloneGate()
	g.resetAlone()
	equal(t, g.fast.Load(), g.current)
	var hadFastPath []bool
	g.onChange = func(_, _ circuitState, _ string) { hadFastPath = append(hadFastPath, g.fast.Load() != nil) }
	g.openAlone("", forever)
	equal(t, slices.Equal(hadFastPath, []bool{false}), true)
}
