package outcome

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

func TestOnlyAStallSinceTheLastDeliveryExcusesASilence(t *testing.T) {
	var delivered Deliveries
	lastAt := base.ClockOrigin.Add(2200 * time.Millisecond)
	delivered.Note(base.ClockOrigin, lastAt, time.Hour)
	equal(t, delivered.WereStalled(lastAt.Add(time.Second), time.Hour+900*time.Millisecond), true)
	equal(t, delivered.WereStalled(lastAt.Add(time.Second), time.Hour+400*time.Millisecond), false)
}
