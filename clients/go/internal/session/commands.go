package session

import (
	"context"
	"fmt"
	"net/http"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

// This file sends the requests that the program makes itself, such as opening a circuit or reading
// its status, and retries them on other nodes.

// retry repeats attempt on the nodes until it succeeds, fails for good, or ctx ends. ctx comes
// from Limit.
func (rt *Runtime) retry(ctx context.Context, repeatable bool, attempt func(transport.Node) *transport.Error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for route := rt.router.ForRequest(); ; {
		select {
		case rt.requesting <- struct{}{}:
		case <-ctx.Done():
			return fmt.Errorf("brama: earlier requests have no answer: %w", context.Cause(ctx))
		}
		err := attempt(route.Node(ctx))
		if <-rt.requesting; err == nil {
			return nil
		}
		refusedByAll := err.Status == http.StatusUnauthorized && route.EndsRound()
		if !err.Temporary() || refusedByAll || (err.MaybeApplied() && !repeatable) || ctx.Err() != nil {
			return err
		}
		if route.Next(ctx, err); ctx.Err() != nil {
			return &transport.Error{Node: err.Node, Reason: err.Reason, Status: err.Status, Err: fmt.Errorf("%w (%w)", err.Err, context.Cause(ctx))}
		}
	}
}

// Call makes a request of the general API about a circuit. It first makes sure that the cluster has
// the circuit, and all outcomes so far.
func (rt *Runtime) Call(ctx context.Context, g *admission.Gate, r transport.Request, answer any) error {
	ctx, cancel := rt.Limit(ctx)
	defer cancel()
	if entry := g.Wanted(); entry.Tag == "" && entry.Register != nil {
		if err := rt.SyncView(ctx, g.Wanted); err != nil {
			return err
		}
	}
	if err := rt.reporter.flush(ctx); err != nil && err != base.ErrDropped {
		return err
	}
	err := rt.retry(ctx, r.Repeatable, func(node transport.Node) *transport.Error {
		if !r.Repeatable {
			return rt.network.Exchange(ctx, node, r, answer)
		}
		attempt, cancel := context.WithTimeout(ctx, rt.attemptTimeout())
		defer cancel()
		return rt.network.Exchange(attempt, node, r, answer)
	})
	if err == nil && r.Method == http.MethodPost {
		// The next call must see the command. If this fails, the stream brings the view.
		_ = rt.SyncView(ctx, g.Wanted)
	}
	return err
}

// SyncView sends the entry of one circuit until a node answers, and applies the view. The error can
// also be the refusal of that circuit. ctx comes from Limit.
func (rt *Runtime) SyncView(ctx context.Context, entry func() base.WantedCircuit) error {
	var refused error
	err := rt.retry(ctx, true, func(node transport.Node) *transport.Error {
		message := base.SyncRequest{ClusterID: rt.ClusterID(), Circuits: []base.WantedCircuit{entry()}}
		response, err := rt.sync(ctx, node, message)
		if err == nil && len(response.Views) == 1 && response.Views[0].Error != nil {
			refused = transport.EntryRefusal(node, response.Views[0].Error)
		}
		return err
	})
	if err != nil {
		return err
	}
	return refused
}

// Flush returns the unused permits, and waits until the cluster has acknowledged all outcomes. ctx
// comes from Limit.
func (rt *Runtime) Flush(ctx context.Context) error {
	// The process can be frozen or ended next. A permit that it keeps would block the fleet.
	for _, g := range rt.allGates() {
		g.GiveUpPermit(ctx)
	}
	return rt.reporter.flush(ctx)
}
