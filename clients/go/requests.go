package brama

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// sync makes one attempt of a Sync, and applies the views of the response.
func (rt *clientRuntime) sync(ctx context.Context, node node, message syncRequest) (*syncResponse, *nodeError) {
	ctx, cancel := context.WithTimeout(ctx, rt.attemptTimeout())
	defer cancel()
	defer rt.router.cancelAtMove(node, cancel)()
	deadline, _ := ctx.Deadline()
	message.Client, message.TimeoutMs = rt.identity(), nodeTimeout(time.Until(deadline))
	setProcessAge(message.Circuits)
	var response syncResponse
	post := request{method: http.MethodPost, path: "/v1/client/sync", body: encode(message), repeatable: true}
	if err := rt.network.exchange(ctx, node, post, &response); err != nil {
		return nil, err
	}
	if len(response.Results) != len(message.Items) || len(response.Permits) != len(message.Acquire) {
		return nil, broken(node, errors.New("the response lacks results"))
	}
	if response.Warning != "" {
		rt.log.warn("the cluster warns", "warning", response.Warning)
	}
	if response.HasQuorum {
		rt.takeNotes(message.Circuits, response.PolicyNotes)
		rt.apply(node, &response, false)
	} else if rt.hearModes(&response); len(message.Items) == 0 && len(message.Acquire) == 0 {
		return nil, noQuorum(node)
	}
	return &response, nil
}

// apply passes the views of a message with a quorum to their gates. It returns rt.cluster.
func (rt *clientRuntime) apply(from node, message *syncResponse, fromStream bool) *string {
	var refused *circuitView
	rt.applying.Lock()
	cluster := rt.cluster.Load()
	id := message.Header.ClusterID
	replaced := *cluster != id && *cluster != ""
	if replaced {
		// The gates go first: no batch may have the new id and an old generation.
		for _, g := range rt.allGates() {
			g.onNewCluster()
		}
	}
	if *cluster != id {
		cluster = &id
		rt.cluster.Store(cluster)
	}
	next := message.Pace
	if !fromStream && rt.settings.UsesStream {
		next = *rt.pace.Load()
		next.MaxShare = message.Pace.MaxShare
	}
	if next != *rt.pace.Load() {
		rt.pace.Store(&next)
	}
	for index := range message.Views {
		sent := &message.Views[index]
		if g := rt.findGate(sent.Name); g != nil {
			g.onView(sent, fromStream)
		}
		if sent.Error != nil {
			refused = sent
		}
	}
	rt.applying.Unlock()

	if replaced {
		rt.log.warn("the cluster was replaced", "cluster_id", id)
	}
	if refused != nil {
		rt.lastError.Store(entryRefusal(from, refused.Error))
		rt.log.warn("the cluster refuses a circuit", "circuit", refused.Name.String(), "error", escaped(refused.Error.Message))
	}
	return cluster
}

// hearModes passes the views of a message without a quorum to their gates.
func (rt *clientRuntime) hearModes(message *syncResponse) {
	rt.applying.Lock()
	defer rt.applying.Unlock()
	cluster := message.Header.ClusterID
	if known := rt.ClusterID(); known != "" && known != cluster {
		return
	}
	rt.noQuorumAt.Store(int64(clock()))
	for index := range message.Views {
		sent := &message.Views[index]
		if g := rt.findGate(sent.Name); g != nil && sent.Error == nil {
			g.hearMode(sent, cluster)
		}
	}
}
