// Package bramatest helps to test programs that use Brama.
package bramatest

import (
	"context"
	"testing"

	brama "brama.example/brama.git/clients/go"
)

// NewClient returns a standalone client that ends with the test. All its circuits begin closed.
// Their Open and Reset work without a cluster.
func NewClient(t testing.TB) *brama.Client {
	t.Helper()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := client.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return client
}
