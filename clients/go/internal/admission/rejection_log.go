package admission

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// This file logs when a circuit begins to reject calls, and when it admits all again. An outage can
// hit hundreds of circuits, so the lines of a period are bounded. Further circuits are only
// counted, as in "80 more circuits reject calls".

const (
	// In one period, a circuit gets one pair of lines, and the client names so many circuits.
	rejectionPeriod   = 10 * time.Second
	maxRejectionLines = 20
)

type RejectionLog struct {
	log   *base.Log
	alarm base.Alarm

	mu sync.Mutex
	// How many more lines may name a circuit in this period.
	linesLeft   int
	periodUntil base.Instant
	// How many circuits have begun and have stopped to reject calls in this period, without a line.
	begun, ended int
	// The circuits whose latest change must still be logged, in a later period.
	waiting map[*loggedCircuit]bool
}

// NewRejectionLog returns a log that writes its lines in the background.
func NewRejectionLog(log *base.Log) *RejectionLog {
	l := &RejectionLog{log: log, waiting: map[*loggedCircuit]bool{}}
	l.alarm.Ring = l.check
	return l
}

// A loggedCircuit compares what a circuit does with what the log says about it. It needs the lock
// of the RejectionLog.
type loggedCircuit struct {
	name base.Name
	// Whether calls are rejected now, and the first of those rejections.
	rejects   bool
	rejection Rejection
	// The text of the failure that came before it, or "".
	failure string
	// Whether the log says that calls are rejected, and whether it names the circuit or counts it.
	logged, named bool
	// Before this time, no further line says that the circuit rejects calls.
	quietUntil base.Instant
}

// note takes the first rejection of a circuit, or nil when the circuit admits all calls again. It
// runs no code of the program, so the lock of a Gate may be held.
func (l *RejectionLog) note(circuit *loggedCircuit, rejection *Rejection, failure string, now base.Instant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if circuit.rejects = rejection != nil; circuit.rejects {
		circuit.rejection, circuit.failure = *rejection, failure
	}
	l.update(circuit, now)
	l.alarm.RingBy(l.nextCheck())
}

// check runs at the end of a period, and writes what had to wait.
func (l *RejectionLog) check(now base.Instant) base.Instant {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.beginPeriod(now)
	for circuit := range l.waiting {
		l.update(circuit, now)
	}
	return l.nextCheck()
}

// update logs or counts the change of one circuit, or lets it wait for a later period.
func (l *RejectionLog) update(c *loggedCircuit, now base.Instant) {
	l.beginPeriod(now)
	rejects := c.rejects
	// If the log has named a circuit as rejecting, it must also name its recovery. So that line
	// waits for a free line, and is never only counted.
	if rejects != c.logged && ((rejects && now < c.quietUntil) || (!rejects && c.named && l.linesLeft == 0)) {
		l.waiting[c] = true
		return
	}
	if delete(l.waiting, c); rejects == c.logged {
		return
	}
	if c.logged = rejects; rejects {
		c.named, c.quietUntil = l.linesLeft > 0, now.Add(rejectionPeriod)
	}
	switch {
	case rejects && c.named:
		l.linesLeft--
		why := c.rejection.Explanation()
		if c.failure != "" {
			why += ". The last failure of this process: " + c.failure
		}
		l.add(slog.LevelWarn, "the circuit %s rejects calls (%s)%s", c.name, c.rejection.Cause, why)
	case c.named:
		l.linesLeft--
		l.add(slog.LevelInfo, "the circuit %s admits calls again", c.name)
	case rejects:
		l.begun++
	default:
		l.ended++
	}
}

func (l *RejectionLog) beginPeriod(now base.Instant) {
	if now < l.periodUntil {
		return
	}
	if l.begun > 0 {
		l.add(slog.LevelWarn, "%d more circuits reject calls", l.begun)
	}
	if l.ended > 0 {
		l.add(slog.LevelInfo, "%d more circuits admit calls again", l.ended)
	}
	l.linesLeft, l.periodUntil, l.begun, l.ended = maxRejectionLines, now.Add(rejectionPeriod), 0, 0
}

// nextCheck is the end of the period if anything waits for it, and otherwise Never.
func (l *RejectionLog) nextCheck() base.Instant {
	if len(l.waiting)+l.begun+l.ended == 0 {
		return base.Never
	}
	return l.periodUntil
}

func (l *RejectionLog) add(level slog.Level, format string, arguments ...any) {
	l.log.WriteLater(level, fmt.Sprintf(format, arguments...))
}
