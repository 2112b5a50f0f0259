package brama

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// Further requests of the program wait for their turn, so that a client has few connections.
const maxRequests = 8

// sync makes one attempt of a Sync, and applies the views of the response.
func (c *Client) sync(ctx context.Context, node node, message syncRequest) (*syncResponse, *ClusterError) {
	ctx, cancel := context.WithTimeout(ctx, c.attemptTimeout())
	defer cancel()
	defer c.cancelAtMove(node, cancel)()
	deadline, _ := ctx.Deadline()
	message.Client, message.TimeoutMs = c.identity(), nodeTimeout(time.Until(deadline))
	setProcessAge(message.Circuits)
	var response syncResponse
	post := request{method: http.MethodPost, path: "/v1/client/sync", body: encode(message), repeatable: true}
	if err := c.network.exchange(ctx, node, post, &response); err != nil {
		return nil, err
	}
	if len(response.Results) != len(message.Items) || len(response.Permits) != len(message.Acquire) {
		return nil, broken(node, errors.New("the response lacks results"))
	}
	if response.Warning != "" {
		c.warn("the cluster warns", "warning", response.Warning)
	}
	if response.HasQuorum {
		c.takeNotes(message.Circuits, response.PolicyNotes)
		c.apply(node, &response, false)
	} else if c.hearModes(&response); len(message.Items) == 0 && len(message.Acquire) == 0 {
		return nil, noQuorum(node)
	}
	return &response, nil
}

// apply passes the views of a message with a quorum to their gates. It returns c.cluster.
func (c *Client) apply(from node, message *syncResponse, fromStream bool) *string {
	var refused *circuitView
	c.applying.Lock()
	cluster := c.cluster.Load()
	id := message.Header.ClusterID
	replaced := *cluster != id && *cluster != ""
	if replaced {
		// The gates go first: no batch may have the new id and an old generation.
		for _, g := range c.allGates() {
			g.onNewCluster()
		}
	}
	if *cluster != id {
		cluster = &id
		c.cluster.Store(cluster)
	}
	next := message.Pace
	if !fromStream && c.config.Stream != Off {
		next = *c.pace.Load()
		next.MaxShare = message.Pace.MaxShare
	}
	if next != *c.pace.Load() {
		c.pace.Store(&next)
	}
	for index := range message.Views {
		sent := &message.Views[index]
		if g := c.findGate(sent.Name); g != nil {
			g.onView(sent, fromStream)
		}
		if sent.Error != nil {
			refused = sent
		}
	}
	c.applying.Unlock()

	if replaced {
		c.warn("the cluster was replaced", "cluster_id", id)
	}
	if refused != nil {
		c.lastError.Store(refused.Error.from(from))
		c.warn("the cluster refuses a circuit", "circuit", refused.Name.String(), "error", escaped(refused.Error.Message))
	}
	return cluster
}

// retry repeats attempt on the nodes until it succeeds, fails for good, or ctx ends. ctx comes
// from limit.
func (c *Client) retry(ctx context.Context, repeatable bool, attempt func(node) *ClusterError) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for route := c.route(); ; {
		select {
		case c.requesting <- struct{}{}:
		case <-ctx.Done():
			return fmt.Errorf("brama: earlier requests have no answer: %w", context.Cause(ctx))
		}
		err := attempt(route.node(ctx))
		if <-c.requesting; err == nil {
			return nil
		}
		refusedByAll := err.Status == http.StatusUnauthorized && route.endsRound()
		if !err.temporary() || refusedByAll || (err.MaybeApplied() && !repeatable) || ctx.Err() != nil {
			return err
		}
		if route.next(ctx, err); ctx.Err() != nil {
			return &ClusterError{err.Node, err.Reason, err.Status, fmt.Errorf("%w (%w)", err.Err, context.Cause(ctx))}
		}
	}
}

// call makes a request of the general API.
func (c *Client) call(ctx context.Context, r request, answer any) error {
	return c.retry(ctx, r.repeatable, func(node node) *ClusterError {
		if !r.repeatable {
			return c.network.exchange(ctx, node, r, answer)
		}
		attempt, cancel := context.WithTimeout(ctx, c.attemptTimeout())
		defer cancel()
		return c.network.exchange(attempt, node, r, answer)
	})
}
