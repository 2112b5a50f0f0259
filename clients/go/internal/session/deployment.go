package session

import (
	"log/slog"
	"strings"

	"brama.example/brama.git/clients/go/internal/base"
)

// Policies that follow a deployment, and the notes about policies: "Register" in
// docs/internals/protocol.md.

// setProcessAge prepares one attempt of a Sync.
func setProcessAge(entries []base.WantedCircuit) {
	for _, entry := range entries {
		if entry.Register != nil && entry.Register.Follow {
			entry.Register.ProcessAge = base.Millis(max(base.ProcessAge().Milliseconds(), 0))
		}
	}
}

// takeNotes follows the answer to a Sync, before its views. No lock may be held.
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
