package session

import (
	"context"
	"errors"
	"net/http"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

// sync makes one attempt of a Sync, and applies the views of the response.
func (rt *Runtime) sync(ctx context.Context, node transport.Node, message base.SyncRequest) (*base.SyncResponse, *transport.Error) {
	ctx, cancel := context.WithTimeout(ctx, rt.attemptTimeout())
	defer cancel()
	defer rt.router.CancelAtMove(node, cancel)()
	deadline, _ := ctx.Deadline()
	message.Client, message.TimeoutMs = rt.identity(), nodeTimeout(time.Until(deadline))
	setProcessAge(message.Circuits)
	var response base.SyncResponse
	post := transport.Request{Method: http.MethodPost, Path: "/v1/client/sync", Body: base.Encode(message), Repeatable: true}
	if err := rt.network.Exchange(ctx, node, post, &response); err != nil {
		return nil, err
	}
	if len(response.Results) != len(message.Items) || len(response.Permits) != len(message.Acquire) {
		return nil, transport.Broken(node, errors.New("the response lacks results"))
	}
	if response.Warning != "" {
		rt.log.Warn("the cluster warns", "warning", response.Warning)
	}
	if response.HasQuorum {
		rt.takeNotes(message.Circuits, response.PolicyNotes)
		rt.apply(node, &response, false)
	} else if rt.rememberModes(&response); len(message.Items) == 0 && len(message.Acquire) == 0 {
		return nil, transport.NoQuorum(node)
	}
	return &response, nil
}

// apply passes the views of a message with a quorum to their gates. It returns rt.cluster.
func (rt *Runtime) apply(from transport.Node, message *base.SyncResponse, fromStream bool) *string {
	var refused *base.CircuitView
	rt.applying.Lock()
	cluster := rt.cluster.Load()
	id := message.Header.ClusterID
	replaced := *cluster != id && *cluster != ""
	if replaced {
		// The gates go first: no batch may have the new id and an old generation.
		for _, g := range rt.allGates() {
			g.OnNewCluster()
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
			g.OnView(sent, fromStream)
		}
		if sent.Error != nil {
			refused = sent
		}
	}
	rt.applying.Unlock()

	if replaced {
		rt.log.Warn("the cluster was replaced", "cluster_id", id)
	}
	if refused != nil {
		rt.lastError.Store(transport.EntryRefusal(from, refused.Error))
		rt.log.Warn("the cluster refuses a circuit", "circuit", refused.Name.String(), "error", base.Escaped(refused.Error.Message))
	}
	return cluster
}

// rememberModes passes the views of a message without a quorum to their gates.
func (rt *Runtime) rememberModes(message *base.SyncResponse) {
	rt.applying.Lock()
	defer rt.applying.Unlock()
	cluster := message.Header.ClusterID
	if known := rt.ClusterID(); known != "" && known != cluster {
		return
	}
	rt.noQuorumAt.Store(int64(base.Now()))
	for index := range message.Views {
		sent := &message.Views[index]
		if g := rt.findGate(sent.Name); g != nil && sent.Error == nil {
			g.OnViewWithoutQuorum(sent, cluster)
		}
	}
}
