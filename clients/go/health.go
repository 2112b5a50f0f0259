package brama

// Health is what a client knows about itself.
type Health struct {
	// Connected says that there are circuits, and that a node with a quorum sends their updates.
	Connected bool
	// Dropped is the number of outcomes that the client has given up, also at and after Close.
	Dropped uint64
	// LastError is the latest failed request or refused circuit, or nil. It is a [*ClusterError]
	// with the node's own explanation, and it stays after the client has recovered.
	LastError error
}

// Health needs no request.
func (c *Client) Health() Health {
	health := Health{Connected: c.runtime.IsConnected(), Dropped: c.runtime.Dropped()}
	if err := c.runtime.LatestError(); err != nil {
		health.LastError = publicError(err)
	}
	return health
}
