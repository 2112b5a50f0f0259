package brama

import (
	"context"
	"fmt"
	"net/http"
)

// retry repeats attempt on the nodes until it succeeds, fails for good, or ctx ends. ctx comes
// from limit.
func (rt *clientRuntime) retry(ctx context.Context, repeatable bool, attempt func(node) *nodeError) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for route := rt.router.forRequest(); ; {
		select {
		case rt.requesting <- struct{}{}:
		case <-ctx.Done():
			return fmt.Errorf("brama: earlier requests have no answer: %w", context.Cause(ctx))
		}
		err := attempt(route.node(ctx))
		if <-rt.requesting; err == nil {
			return nil
		}
		refusedByAll := err.Status == http.StatusUnauthorized && route.endsRound()
		if !err.temporary() || refusedByAll || (err.MaybeApplied() && !repeatable) || ctx.Err() != nil {
			return err
		}
		if route.next(ctx, err); ctx.Err() != nil {
			return &nodeError{Node: err.Node, Reason: err.Reason, Status: err.Status, Err: fmt.Errorf("%w (%w)", err.Err, context.Cause(ctx))}
		}
	}
}

// call makes a request of the general API.
func (rt *clientRuntime) call(ctx context.Context, r request, answer any) error {
	return rt.retry(ctx, r.repeatable, func(node node) *nodeError {
		if !r.repeatable {
			return rt.network.exchange(ctx, node, r, answer)
		}
		attempt, cancel := context.WithTimeout(ctx, rt.attemptTimeout())
		defer cancel()
		return rt.network.exchange(attempt, node, r, answer)
	})
}

// syncView sends the entry of one circuit until a node answers, and applies the view. The error can
// also be the refusal of that circuit. ctx comes from Limit.
func (rt *clientRuntime) syncView(ctx context.Context, entry func() wantedCircuit) error {
	var refused error
	err := rt.retry(ctx, true, func(node node) *nodeError {
		message := syncRequest{ClusterID: rt.ClusterID(), Circuits: []wantedCircuit{entry()}}
		response, err := rt.sync(ctx, node, message)
		if err == nil && len(response.Views) == 1 && response.Views[0].Error != nil {
			refused = entryRefusal(node, response.Views[0].Error)
		}
		return err
	})
	if err != nil {
		return err
	}
	return refused
}

// prepare makes sure that the circuit is registered, and that the cluster has the outcomes so far.
func (rt *clientRuntime) prepare(ctx context.Context, g *gate) error {
	if entry := g.wanted(); entry.Tag == "" && entry.Register != nil {
		if err := rt.syncView(ctx, g.wanted); err != nil {
			return err
		}
	}
	if err := rt.reporter.flush(ctx); err != errDropped {
		return err
	}
	return nil
}

// flush returns the unused permits, and waits until the cluster has acknowledged all outcomes. ctx
// comes from Limit.
func (rt *clientRuntime) flush(ctx context.Context) error {
	// The process can be frozen or ended next. A permit that it keeps would block the fleet.
	for _, g := range rt.allGates() {
		g.giveUpPermit(ctx)
	}
	return rt.reporter.flush(ctx)
}
