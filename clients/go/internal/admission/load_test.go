package admission

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// An adaptive circuit limits how many calls run at a time. A call that never ends must not keep its
// place for ever. So time is divided into spans of the limit's MaxCall, here 2 s, and only calls
// that began in the current or the previous span count. If a forgotten call ends after all, it must
// not free the place of another call.
//
// In this test, a call named lost begins at 1 s. A limit of one call arrives at 100 s. lost still
// has the only place at 101 s, and is forgotten by 104 s. A second call then begins. It still
// counts at 105 s, although lost has ended, and is forgotten by 108 s. A Ticket records one call.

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
