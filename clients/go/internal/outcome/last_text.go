package outcome

import (
	"strings"
)

// A LastText keeps the text of a circuit's last failure for the log of its process. It copies the
// start of the text into one buffer, so it keeps no body alive, and a failure allocates nothing.
type LastText struct {
	start []byte
	// The message without its text, which is in start.
	rest errorMessage
}

// Keep replaces the text with that of f.
func (l *LastText) Keep(f *Failure) {
	text := f.message.text
	if f.message == (errorMessage{}) {
		text = f.ReportedReason()
	}
	if text != "" && text[0] <= ' ' {
		text = strings.TrimLeft(text, " \t\r\n")
	}
	// The extra byte lets firstLine see that the last word is incomplete.
	l.start = append(l.start[:0], text[:min(len(text), maxTextBytes+1)]...)
	l.rest, l.rest.text = f.message, ""
}

// Cleaned is the text without its secrets, or "" before the first failure.
func (l *LastText) Cleaned() string {
	message := l.rest
	message.text = string(l.start)
	return PublicReason(message.String())
}
