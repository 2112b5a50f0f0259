package brama

import (
	"testing"
	"time"
)

func TestACallThatNeverEndsCountsForOneToTwoSpans(t *testing.T) {
	const second = instant(time.Second)
	var l load
	var lost ticket
	l.follow(true, nil, second)
	l.begin(background, &lost, 0)
	l.follow(true, &viewLimit{Running: 1, Share: 1, MaxCall: 2000}, 100*second)
	equal(t, l.admits(101*second), false)
	equal(t, l.admits(104*second), true)
	l.begin(background, &ticket{}, 0)
	l.end(&lost, &outcome{kind: ignored})
	equal(t, l.running(105*second), 1)
	equal(t, l.running(108*second), 0)
}
