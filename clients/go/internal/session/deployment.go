package session

import (
	"log/slog"
	"strings"

	"brama.example/brama.git/clients/go/internal/base"
)

// The session is the part of the client that talks to the cluster. This file has its part in
// *registering* a circuit: creating it in the cluster, with the policy that the program declares. A
// Sync is the request that carries the registrations.
//
// An existing circuit normally keeps its policy. A program can choose that its declared policy
// *follows the deployment* instead. The cluster then uses the policy of the service's process that
// has started last. For example, a rollout changes max_attempts from 5 to 10. The first new process
// sets 10, and a process that started earlier cannot set 5 again.
//
// If a declared policy does not apply, the node's answer has a *note* that says why. The client
// logs each kind of note once for a circuit.
//
// See "Register" in docs/internals/protocol.md.

// setProcessAge states the age of this process in each registration that follows the deployment. By
// that age, the cluster tells newer processes from older ones. It runs before each attempt of a
// Sync, so that the age is current.
func setProcessAge(entries []base.WantedCircuit) {
	for _, entry := range entries {
		if entry.Register != nil && entry.Register.Follow {
			entry.Register.ProcessAge = base.Millis(max(base.ProcessAge().Milliseconds(), 0))
		}
	}
}

// takeNotes logs the notes in the answer to a Sync. entries are the circuits of that request. Each
// circuit has a gate, the object that keeps its state in this process. If an entry has asked to
// follow the deployment, takeNotes tells its gate, so that later requests do not ask again.
//
// takeNotes runs before the gates get the circuits' states from the same answer. No lock may be
// held.
func (rt *Runtime) takeNotes(entries []base.WantedCircuit, notes []base.PolicyNote) {
	// A feature level is the version of the rules and of the storage format that all nodes of a
	// cluster have agreed to use. FollowDeployment and Adaptive need level 8. A node before 0.8.0
	// ignores both options and sends no list of notes, so the client writes that note itself.
	isOldNode := notes == nil
	for _, entry := range entries {
		var options []string
		if entry.Register != nil && entry.Register.Follow {
			options = append(options, "FollowDeployment")
			if g := rt.findGate(entry.Name); g != nil {
				g.OnFollowed()
			}
		}
		if entry.Register != nil && entry.Register.Adaptive {
			options = append(options, "Adaptive")
		}
		if isOldNode && options != nil {
			text := entry.Name.String() + " works without " + strings.Join(options, " and ") +
				", because the node is older than Brama 0.8.0. Upgrade the cluster to feature level 8"
			notes = append(notes, base.PolicyNote{Name: entry.Name, Kind: "feature_level", Text: text})
		}
	}
	for _, note := range notes {
		level := slog.LevelWarn
		// A newer process has set the policy. That is normal during a rollout, so it is no warning.
		if note.Kind == "newer_process" {
			level = slog.LevelInfo
		}
		if g := rt.findGate(note.Name); g != nil && g.TakeNote(note.Kind) {
			rt.log.Write(level, base.Escaped(note.Text))
		}
	}
}
