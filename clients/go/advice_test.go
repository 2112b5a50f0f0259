package brama

import (
	"testing"
	"time"
)

func TestTheAdviceGrowsUntilNoCallReturns(t *testing.T) {
	var advice advice
	for _, c := range []struct{ at, least millis }{{0, 500}, {1000, 2500}, {4000, 8500}, {13000, 20000}, {45000, 500}} {
		pause := advice.next(clockOrigin.add(c.at.duration()))
		equal(t, pause >= c.least.duration() && pause <= c.least.duration()*3/2, true)
	}
}

func TestAViewThatOutlastsItsOpenPeriodAdvisesAPause(t *testing.T) {
	circuit := connected(t, Settings{})
	must(t, circuit.Open(background, "test", time.Hour))
	advised := func() time.Duration {
		wait, _ := circuit.Do(background, succeed).(*RejectedError).RetryAfter()
		return wait
	}
	eventually(t, "the opening of the own breaker", func() bool {
		advised()
		return instant(circuit.gate.fastRejectionUntil.Load()) > clock()
	})
	circuit.gate.update(func(now instant) { circuit.gate.view.retryAt = now.add(20 * time.Millisecond) })
	advised()
	time.Sleep(20 * time.Millisecond)
	equal(t, advised() >= firstAdvice, true)
}
