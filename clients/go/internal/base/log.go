package base

import (
	"cmp"
	"context"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"
)

// A Log writes the messages of one client to the program's logger.
type Log struct {
	chosen *slog.Logger // nil for the default of package slog.
	// publicError gives an error the type that programs know, since a handler can inspect it.
	publicError func(error) error
	queue       *Mailbox[func()]
	isDirect    atomic.Bool

	mu       sync.Mutex
	warnedAt map[string]Instant
}

// NewLog returns a log that needs Run or WriteDirectly. logger can be nil.
func NewLog(logger *slog.Logger, publicError func(error) error) *Log {
	return &Log{chosen: logger, publicError: publicError, queue: NewMailbox[func()](), warnedAt: map[string]Instant{}}
}

// Logger returns the program's logger. Its handler runs in the goroutine of the caller.
func (l *Log) Logger() *slog.Logger { return cmp.Or(l.chosen, slog.Default()) }

// Write hands the message to the goroutine of Run. A handler is code of the program, so no report
// may wait for it.
func (l *Log) Write(level slog.Level, message string, attributes ...any) {
	for index, attribute := range attributes {
		if err, isError := attribute.(error); isError {
			attributes[index] = l.publicError(err)
		}
	}
	logger := l.Logger()
	write := func() { logger.Log(context.Background(), level, "brama: "+message, attributes...) }
	if l.isDirect.Load() {
		write()
	} else if logger.Enabled(context.Background(), level) {
		l.queue.Put(write)
	}
}

// Run writes the messages until ctx ends.
func (l *Log) Run(ctx context.Context) {
	l.queue.Drain(ctx, func(write func()) { write() }, func() { l.Logger().Warn("brama: the log is too slow, and lacks messages") })
}

// WriteDirectly makes each later caller write its own message, for a client without goroutines.
func (l *Log) WriteDirectly() { l.isDirect.Store(true) }

// Warn logs each message at most once in ten seconds, and else at the level debug. No lock may be
// held.
func (l *Log) Warn(message string, attributes ...any) {
	level, now := slog.LevelDebug, Now()
	l.mu.Lock()
	if last, known := l.warnedAt[message]; !known || now.Since(last) >= 10*time.Second {
		level, l.warnedAt[message] = slog.LevelWarn, now
	}
	l.mu.Unlock()
	l.Write(level, message, attributes...)
}

// Protect runs a callback, and waits for it. The callback has a goroutine of its own, since it can
// end that with runtime.Goexit, as t.Fatal does.
func (l *Log) Protect(callback func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer l.LogPanic()
		callback()
	}()
	<-done
}

// LogPanic is deferred around code of the program.
func (l *Log) LogPanic() {
	if value := recover(); value != nil {
		l.Logger().Error("brama: a callback has panicked", "panic", value, "stack", string(debug.Stack()))
	}
}
