package session

import (
	"log/slog"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file has the session's part in registering a circuit. See "Registration" in
// docs/internals/protocol.md.

// setProcessAge states the age of this process in each registration that follows the deployment. By
// that age, the cluster tells newer processes from older ones. It runs before each attempt of a
// Sync, so that the age is current.
func setProcessAge(entries []base.WantedCircuit) {
	for _, entry := range entries {
		if entry.Register.Follows() {
			entry.Register.ProcessAge = base.Millis(max(base.ProcessAge().Milliseconds(), 0))
		}
	}
}

// takeNotes logs the notes in the answer to a Sync, whose request had these entries. It runs before
// the gates get the views of that answer. No lock may be held.
func (rt *Runtime) takeNotes(entries []base.WantedCircuit, notes []base.PolicyNote) {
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
	for _, entry := range entries {
		if entry.Register.Follows() {
			if g := rt.findGate(entry.Name); g != nil {
				g.OnFollowed()
			}
		}
	}
}
