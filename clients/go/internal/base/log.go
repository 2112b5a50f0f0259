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
	queue       Mailbox
	isDirect    atomic.Bool

	mu       sync.Mutex
	warnedAt map[string]Instant
}

// NewLog returns a log whose goroutine comes from spawn. logger can be nil.
func NewLog(logger *slog.Logger, publicError func(error) error, spawn Spawner) *Log {
	l := &Log{chosen: logger, publicError: publicError, warnedAt: map[string]Instant{}}
	l.queue.Spawn, l.queue.OnLoss = spawn, func() { l.Logger().Warn("brama: the log is too slow, and lacks messages") }
	return l
}

// Logger returns the program's logger. Its handler runs in the goroutine of the caller.
func (l *Log) Logger() *slog.Logger { return cmp.Or(l.chosen, slog.Default()) }

// Write hands the message to a goroutine. A handler is code of the program, so no report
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

// WriteLater runs no code of the program in this goroutine, so a lock may be held.
func (l *Log) WriteLater(level slog.Level, message string) {
	l.queue.Put(func() { l.Protect(func() { l.Logger().Log(context.Background(), level, "brama: "+message) }) })
}

// WriteDirectly makes later calls of Write synchronous, for a standalone or closed client.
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
