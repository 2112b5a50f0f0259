package session

import (
	"log/slog"
	"strings"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file has the session's part in registering circuits with the policies that the program
// declares. A Sync is the request that carries the registrations.
//
// An existing circuit keeps its policy, unless the declared policy *follows the deployment*. Then
// the policy of the newest process wins. For example, a rollout changes max_attempts from 5 to 10.
// The first new process sets 10, and a process that started earlier cannot set 5 again.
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

// takeNotes logs the notes in the answer to a Sync, and tells each circuit's gate if its policy was
// sent to follow the deployment. It runs before the views of that answer are applied. No lock may
// be held.
func (rt *Runtime) takeNotes(entries []base.WantedCircuit, notes []base.PolicyNote) {
	// A node before 0.8.0 ignores what needs feature level 8, and sends no list of notes.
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
		if note.Kind == "newer_process" {
			level = slog.LevelInfo
		}
		if g := rt.findGate(note.Name); g != nil && g.TakeNote(note.Kind) {
			rt.log.Write(level, base.Escaped(note.Text))
		}
	}
}
