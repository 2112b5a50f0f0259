package integration

import (
	"context"
	"errors"
	"fmt"
	"testing"

	brama "brama.example/brama.git/clients/go"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestTheRefusalOfALimiterCountsOnlyBesideAFailure(t *testing.T) {
	refusal := rate.NewLimiter(1, 1).WaitN(background, 2)
	for other, expected := range map[error]brama.State{
		errors.New("no payment"): brama.StateClosed, status.Error(codes.Unavailable, "down"): brama.StateOpen,
	} {
		circuit := opensAtOnce(t, nil)
		circuit.Do(background, func(context.Context) error { return fmt.Errorf("%w: %w", other, refusal) })
		if circuit.State() != expected {
			t.Error(other, circuit.State())
		}
	}
}
