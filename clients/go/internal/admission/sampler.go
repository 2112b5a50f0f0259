package admission

import (
	"brama.example/brama.git/clients/go/internal/outcome"
)

// This file chooses the calls that are reported at once and in order. If a large fleet reported
// only its failures at once, scattered failures would look consecutive to the cluster. So each
// client samples a random share of its calls, whether they succeed or fail. See "Sampling" in
// docs/internals/protocol.md.

// isSampled decides about one call. draw is a random number from 0 to 1. Probes are always sampled,
// and so are all calls if the node has named no share.
func (g *Gate) isSampled(granted *grant, k outcome.Kind, draw float64) bool {
	share := g.share
	if k == outcome.Failed {
		share *= max(1, g.report.FailureFactor)
	}
	return g.report.Share == nil || draw < share || granted.permit != ""
}

// refreshShare limits the share that the node has named for this circuit by its maximum for all
// circuits of the client.
func (g *Gate) refreshShare() {
	g.share = 0
	if g.report.Share != nil {
		g.share = min(*g.report.Share, g.env.Cluster.MaxShare())
	}
}
