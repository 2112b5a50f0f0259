package admission

import (
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/outcome"
)

// The spans have 2 s. lost begins at 1 s, and a limit of one call arrives at 100 s. lost still has
// the only slot at 101 s, and is forgotten by 104 s. A second call then begins. It still counts at
// 105 s, although lost has ended, and is forgotten by 108 s.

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
