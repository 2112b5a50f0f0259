package outcome

import (
	"context"
	"errors"
	"testing"
)

var background = context.Background()

var errBoom = errors.New("boom")

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t testing.TB, found, expected T) {
	t.Helper()
	if found != expected {
		t.Fatalf("found %+v, expected %+v", found, expected)
	}
}
