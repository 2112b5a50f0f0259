package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAPoliteWorkerWaitsAsTold(t *testing.T) {
	for polite, wanted := range map[bool]int{true: 3, false: 21} {
		synctest.Test(t, func(t *testing.T) {
			asked := 0
			reject := func(context.Context, func() error) error {
				asked++
				return sidecarRejection{10 * time.Second}
			}
			l := &lane{stage: &stage{options: &options{}}, scenario: scenario{job: job{polite: polite}, stretch: 1}}
			l.options.pause, l.options.lasts = 1, 21
			l.fleet, l.start = []member{{guard: reject}}, time.Now()
			l.work(0)
			if asked != wanted {
				t.Errorf("polite: %t, asked %d times, and not %d", polite, asked, wanted)
			}
		})
	}
}
