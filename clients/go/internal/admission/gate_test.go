package admission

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

	"brama.example/brama.git/clients/go/internal/base"
)

// This file has the fakes that the tests of the package share, and one test of the Gate.

// A fakeClient implements all interfaces through which a gate reaches the rest of the client. It
// sends no report. It grants the first request for a permit, and refuses all later ones.
type fakeClient struct {
	permits atomic.Int32
}

func (*fakeClient) IsUnreachable() bool                      { return false }
func (*fakeClient) LacksQuorum(base.Instant) bool            { return false }
func (*fakeClient) ClusterID() string                        { return "cluster" }
func (*fakeClient) MaxShare() float64                        { return 1 }
func (*fakeClient) BusyNodeDelay() time.Duration             { return 0 }
func (*fakeClient) ReportInterval() time.Duration            { return time.Second }
func (*fakeClient) FlushEarly(*Gate, Urgency)                {}
func (*fakeClient) SetActive(*Gate, bool)                    {}
func (*fakeClient) ReportWithin(time.Duration, base.Instant) {}
func (*fakeClient) IsOwn(string) bool                        { return false }
func (*fakeClient) Register(*Gate)                           {}

func (*fakeClient) Spawn(work func(context.Context)) bool {
	go work(background)
	return true
}

func (c *fakeClient) AskForPermit(g *Gate) bool {
	text := `{"answer": {"generation": 1}, "pause_ms": 3600000}`
	if c.permits.Add(1) == 1 {
		text = `{"answer": {"generation": 1, "admitted": true, "permit_id": "a"}}`
	}
	answer := PermitAnswer{AskedAt: base.Now()}
	if err := json.Unmarshal([]byte(text), &answer.Result); err != nil {
		panic(err)
	}
	return c.Spawn(func(life context.Context) { g.OnPermitAnswer(life, answer) })
}

// A refusal is the error of a rejected call.
type refusal struct{ Rejection }

func (r *refusal) Error() string { return string(r.Cause) }

func newEnvironment(standalone bool, log io.Writer) *Environment {
	client, alone := &fakeClient{}, &atomic.Bool{}
	alone.Store(standalone)
	return &Environment{
		Settings: &base.Settings{
			Standalone: standalone, OnUnreachable: base.UnreachableLocal, AcquireTimeout: waitLimit, UnreachableAfter: time.Hour,
		},
		Stalls: &base.Stalls{}, Alone: alone, Cluster: client, Reporter: client, Requester: client,
		RejectionLog: NewRejectionLog(base.NewLog(slog.New(slog.NewTextHandler(log, nil)), nil, client.Spawn)),
		NewError:     func(r Rejection) error { return &refusal{r} },
	}
}

func gateIn(env *Environment, circuit string) *Gate {
	declared := Registration{OfflineRules: func(defaults OfflineRules) OfflineRules { return defaults }}
	return NewGate(env, base.Name{Identifier: circuit}, declared, func(_, _ base.State, _ string) {})
}

func standaloneGate() *Gate { return gateIn(newEnvironment(true, io.Discard), "pay") }

// streamedGate has got this view from a stream.
func streamedGate(message base.CircuitView) *Gate {
	g := gateIn(newEnvironment(false, io.Discard), "pay")
	g.OnView(&message, true)
	g.SetOfflineAt(base.Never)
	return g
}

func admitted(t *testing.T, g *Gate) *Ticket {
	t.Helper()
	call := &Ticket{}
	must(t, g.Admit(background, call, 0))
	return call
}

func refused(t *testing.T, ctx context.Context, g *Gate) Rejection {
	t.Helper()
	found, ok := errors.AsType[*refusal](g.Admit(ctx, &Ticket{}, 0))
	equal(t, ok, true)
	return found.Rejection
}

// halfOpenAlone begins a new half-open period of a standalone gate.
func halfOpenAlone(t *testing.T, g *Gate) *Gate {
	g.OpenAlone("test", time.Nanosecond)
	eventually(t, "the expiry", func() bool { return g.CurrentState() == base.StateHalfOpen })
	return g
}

// A listener can make a call at once, so the fast path must be off before it learns of an opening.
func TestCallsObeyAStateBeforeItsListenerIsNotified(t *testing.T) {
	g := standaloneGate()
	g.ResetAlone()
	equal(t, g.fast.Load(), g.current)
	var hadFastPath []bool
	g.onChange = func(_, _ base.State, _ string) { hadFastPath = append(hadFastPath, g.fast.Load() != nil) }
	g.OpenAlone("", base.Forever)
	equal(t, slices.Equal(hadFastPath, []bool{false}), true)
}
