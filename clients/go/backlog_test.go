package brama

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func TestRejectionsSpreadTheirTimesAcrossViews(t *testing.T) {
	const hour = 3_600_000
	circuit := limited(t, nil, true)
	retryDelayOf := func(rejection base.ViewRejection) time.Duration {
		shedAll(circuit, 1, rejection)
		wait, _ := circuit.Do(background, succeed).(*RejectedError).RetryAfter()
		return wait
	}
	for _, hours := range []time.Duration{0, 1, 2, 0, 1} {
		wait := retryDelayOf(base.ViewRejection{RetryAfter: 1000, Spacing: hour, MaxBacklog: 2 * hour})
		equal(t, wait.Round(time.Hour), hours*time.Hour)
		equal(t, hours > 0 || (wait >= 500*time.Millisecond && wait <= 1500*time.Millisecond), true)
	}
	equal(t, retryDelayOf(base.ViewRejection{RetryAfter: 1000}), time.Second)
}
