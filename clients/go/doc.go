// Package brama is a circuit breaker that all processes of a service share, through a Brama
// cluster.
//
// A program has one [Client], and declares a [Circuit] for each dependency. [Execute],
// [Circuit.Allow] and [Transport] guard its calls. Closed and open circuits decide in the process,
// without a request, and trouble with the cluster never fails a guarded call.
//
// All types but [Call] are safe for use by several goroutines.
package brama

// The parts of the client follow the sections of docs/internals/protocol.md:
//
//	gate       decides about the calls of one circuit, and counts their outcomes
//	breaker    decides for a gate without the cluster
//	watcher    keeps the views of up to 1,000 gates current
//	reporter   sends outcomes, exactly once
//	registrar  registers circuits, and declares their policies
//	network    makes the requests
//	nodes      has the addresses of the endpoints, and knows which are down
//	stallMeter measures the time in which the process does not run
//
// Locks are taken in this order: Client.declaring or Client.applying, watcher.mu, gate.mu, and
// then any one other.

// Version is the version of this client.
const Version = "0.12.0"
