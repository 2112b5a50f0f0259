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
	return g.report.Share == nil || draw < g.shareOf(k) || granted.permit != ""
}

// shareOf is the probability that a call with this outcome is sampled.
func (g *Gate) shareOf(k outcome.Kind) float64 {
	if k == outcome.Failed && g.report.FailureFactor > 1 {
		return g.share * g.report.FailureFactor
	}
	return g.share
}

// refreshShare limits the share that the node has named for this circuit by its maximum for all
// circuits of the client.
func (g *Gate) refreshShare() {
	g.share = 0
	if g.report.Share != nil {
		g.share = min(*g.report.Share, g.env.Cluster.MaxShare())
	}
}
