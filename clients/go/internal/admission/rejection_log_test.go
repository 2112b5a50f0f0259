package admission

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"brama.example/brama.git/clients/go/internal/base"
)

// The test opens 101 standalone circuits, one of them repeatedly. After the period, the log must
// have caught up, and must not quote the private reason.

// endPeriod lets the log of rejections find that its period has passed.
func endPeriod(g *Gate) {
	l := g.env.RejectionLog
	l.mu.Lock()
	l.periodUntil, g.logged.quietUntil = 0, 0
	l.alarm.RingBy(base.Now())
	l.mu.Unlock()
}

func TestTheLogOfRejectionsIsBoundedAndComesToBeTrue(t *testing.T) {
	var log logText
	env := newEnvironment(true, &log)
	awaitLines := func(part string, count int) {
		t.Helper()
		eventually(t, part, func() bool { return strings.Count(log.String(), part) >= count })
		equal(t, strings.Count(log.String(), part), count)
	}
	reject := func(g *Gate) {
		g.OpenAlone("private", base.Forever)
		refused(t, background, g)
	}
	flapping := gateIn(env, "flapping")
	for range 5 {
		reject(flapping)
		flapping.ResetAlone()
	}
	reject(flapping)
	var others [100]*Gate
	for index := range others {
		others[index] = gateIn(env, fmt.Sprint(index))
		reject(others[index])
	}
	others[0].ResetAlone()
	awaitLines("\n", maxRejectionLines)

	// flapping has taken 2 of the 20 lines, so 18 of the 100 other circuits are named. The
	// remaining 82 are only counted.
	endPeriod(flapping)
	awaitLines("82 more circuits reject calls", 1)
	awaitLines("the circuit 0 admits calls again", 1)
	awaitLines("the circuit flapping rejects calls (open): ", 2)
	awaitLines("private", 0)
}

// A logText takes the lines of the log's goroutine.
type logText struct {
	mu   sync.Mutex
	text string
}

func (l *logText) Write(data []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text += string(data)
	return len(data), nil
}

func (l *logText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text
}
