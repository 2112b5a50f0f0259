package transport

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"time"
)

// The tests wait for so long for what must happen.
const waitLimit = time.Minute

var background = context.Background()

var silent = slog.New(slog.NewTextHandler(io.Discard, nil))

func eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitLimit); !holds(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}
