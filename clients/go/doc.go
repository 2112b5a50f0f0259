// Package brama is a circuit breaker that all processes of a service share, through a Brama
// cluster.
//
// A program has one [Client], and declares a [Circuit] for each dependency. [Execute], [Stream],
// [Circuit.Allow] and [Transport] guard its calls. Closed and open circuits decide in the process,
// without a request, and trouble with the cluster never fails a guarded call.
//
// All types but [Call] are safe for use by several goroutines.
package brama

// This package has the public types, and converts them for the packages below internal/. Each of
// those imports only earlier ones of this list, which layers_test.go checks:
//
//	base       clock, stalls, log, settings, and the messages of the protocol
//	outcome    turns an error or a result into outcome, class, reason and facts
//	admission  decides about one circuit's calls, and counts them
//	transport  connections, TLS, and the choice of a node. It imports only base
//	session    watches views, sends reports, registers, and asks for permits
//
// Locks are taken in this order: Client.declaring or sharedCircuit.mu, Runtime.adding or
// Runtime.applying, watcher.mu, Gate.mu, and then those that guard one list or queue.

// Version is the version of this client.
const Version = "0.15.0"
