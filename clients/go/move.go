package brama

import "context"

// A move says that a node has answered with a quorum while the client had no working stream.
// Attempts that still wait for another node then end, and their routes continue at this one.
type move struct {
	to node
	// It ends with the next move.
	lasts context.Context
	end   context.CancelFunc
}

func (c *Client) moveTo(at node) {
	next := &move{to: at}
	next.lasts, next.end = context.WithCancel(context.Background())
	c.streamNode.Store(&at)
	if last := c.move.Swap(next); last != nil {
		last.end()
	}
}

// cancelAtMove calls cancel if the next move leads away from the node, until stop is called.
func (c *Client) cancelAtMove(at node, cancel context.CancelFunc) (stop func() bool) {
	return context.AfterFunc(c.move.Load().lasts, func() {
		if c.move.Load().to != at {
			cancel()
		}
	})
}
