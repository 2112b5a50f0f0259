package brama

import (
	"log/slog"
	"slices"
	"strings"
	"time"
)

// Policies that follow a deployment, and the notes about policies: "Register" in
// docs/internals/protocol.md.

// setProcessAge prepares one attempt of a Sync.
func setProcessAge(entries []wantedCircuit) {
	for _, entry := range entries {
		if entry.Register != nil && entry.Register.Follow {
			entry.Register.ProcessAge = millis(max(time.Since(clockStart).Milliseconds(), 0))
		}
	}
}

// takeNotes follows the answer to a Sync, before its views. No lock may be held.
func (c *Client) takeNotes(entries []wantedCircuit, notes []policyNote) {
	// A node before 0.8.0 ignores what needs feature level 8, and sends no list of notes.
	isOldNode := notes == nil
	for _, entry := range entries {
		var options []string
		if entry.Register != nil && entry.Register.Follow {
			options = append(options, "FollowDeployment")
			if g := c.findGate(entry.Name); g != nil {
				g.onFollowed()
			}
		}
		if entry.Register != nil && entry.Register.adaptive {
			options = append(options, "Adaptive")
		}
		if isOldNode && options != nil {
			notes = append(notes, policyNote{entry.Name, "feature_level", entry.Name.String() + " works without " + strings.Join(options, " and ") +
				", because the node is older than Brama 0.8.0. Upgrade the cluster to feature level 8"})
		}
	}
	for _, note := range notes {
		level := slog.LevelWarn
		if note.Kind == "newer_process" {
			level = slog.LevelInfo
		}
		if g := c.findGate(note.Name); g != nil && g.takeNote(note.Kind) {
			c.log(level, escaped(note.Text))
		}
	}
}

func (g *gate) onFollowed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hasFollowed = true
}

// takeNote reports whether the log needs a note of this kind.
func (g *gate) takeNote(kind string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	// Later registrations of a policy that follows do not say so, so "kept" means nothing.
	if slices.Contains(g.noted, kind) || (kind == "kept" && g.registration.follows) {
		return false
	}
	g.noted = append(g.noted, kind)
	return true
}

// followAfterRemoval follows each new view, with the lock held. It declares the policy again when a
// missing circuit returns: the process that has restored it can be older than this one.
func (g *gate) followAfterRemoval() {
	if g.view.missing() {
		g.hasFollowed = false
	} else if g.wasMissing && g.registration.follows && !g.hasFollowed {
		g.client.requester.add(g)
	}
	g.wasMissing = g.view.missing()
}
