package admission

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// An adaptive circuit limits how many calls run at a time. A call that never ends must not keep its
// place for ever. So it stops counting after one to two spans of the limit's MaxCall, here 2 s. If
// it ends after all, it must not free the place of another call.

func TestACallThatNeverEndsCountsForOneToTwoSpans(t *testing.T) {
	const second = base.Instant(time.Second)
	var l load
	var lost Ticket
	l.follow(true, nil, second)
	l.begin(background, &lost, 0)
	l.follow(true, &base.ViewLimit{Running: 1, Share: 1, MaxCall: 2000}, 100*second)
	equal(t, l.admits(101*second), false)
	equal(t, l.admits(104*second), true)
	l.begin(background, &Ticket{}, 0)
	l.end(&lost, &outcome.Outcome{Kind: outcome.Ignored})
	equal(t, l.running(105*second), 1)
	equal(t, l.running(108*second), 0)
}
