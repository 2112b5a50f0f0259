package brama

import (
	"cmp"
	"context"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"
)

// A clientLog writes the messages of one client to the program's logger.
type clientLog struct {
	chosen *slog.Logger // nil for the default of package slog.
	// publicError gives an error the type that programs know, since a handler can inspect it.
	publicError func(error) error
	queue       *mailbox[func()]
	isDirect    atomic.Bool

	mu       sync.Mutex
	warnedAt map[string]instant
}

// newLog returns a log that needs Run or WriteDirectly. logger can be nil.
func newLog(logger *slog.Logger, publicError func(error) error) *clientLog {
	return &clientLog{chosen: logger, publicError: publicError, queue: newMailbox[func()](), warnedAt: map[string]instant{}}
}

// logger returns the program's logger. Its handler runs in the goroutine of the caller.
func (l *clientLog) logger() *slog.Logger { return cmp.Or(l.chosen, slog.Default()) }

// write hands the message to the goroutine of Run. A handler is code of the program, so no report
// may wait for it.
func (l *clientLog) write(level slog.Level, message string, attributes ...any) {
	for index, attribute := range attributes {
		if err, isError := attribute.(error); isError {
			attributes[index] = l.publicError(err)
		}
	}
	logger := l.logger()
	write := func() { logger.Log(context.Background(), level, "brama: "+message, attributes...) }
	if l.isDirect.Load() {
		write()
	} else if logger.Enabled(context.Background(), level) {
		l.queue.put(write)
	}
}

// run writes the messages until ctx ends.
func (l *clientLog) run(ctx context.Context) {
	l.queue.drain(ctx, func(write func()) { write() }, func() { l.logger().Warn("brama: the log is too slow, and lacks messages") })
}

// writeDirectly makes each later caller write its own message, for a client without goroutines.
func (l *clientLog) writeDirectly() { l.isDirect.Store(true) }

// warn logs each message at most once in ten seconds, and else at the level debug. No lock may be
// held.
func (l *clientLog) warn(message string, attributes ...any) {
	level, now := slog.LevelDebug, clock()
	l.mu.Lock()
	if last, known := l.warnedAt[message]; !known || now.since(last) >= 10*time.Second {
		level, l.warnedAt[message] = slog.LevelWarn, now
	}
	l.mu.Unlock()
	l.write(level, message, attributes...)
}

// protect runs a callback, and waits for it. The callback has a goroutine of its own, since it can
// end that with runtime.Goexit, as t.Fatal does.
func (l *clientLog) protect(callback func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer l.logPanic()
		callback()
	}()
	<-done
}

// logPanic is deferred around code of the program.
func (l *clientLog) logPanic() {
	if value := recover(); value != nil {
		l.logger().Error("brama: a callback has panicked", "panic", value, "stack", string(debug.Stack()))
	}
}
