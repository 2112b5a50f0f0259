package brama

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"
	"unicode"
)

func (c *Client) logger() *slog.Logger { return cmp.Or(c.config.Logger, slog.Default()) }

// log hands the message to a goroutine of its own. A handler is code of the program, so no report
// may wait for it.
func (c *Client) log(level slog.Level, message string, attributes ...any) {
	logger := c.logger()
	write := func() { logger.Log(context.Background(), level, "brama: "+message, attributes...) }
	if c.alone.Load() {
		write()
	} else if logger.Enabled(context.Background(), level) {
		c.logs.put(write)
	}
}

func (c *Client) writeLogs(ctx context.Context) {
	c.logs.drain(ctx, func(write func()) { write() }, func() { c.logger().Warn("brama: the log is too slow, and lacks messages") })
}

// escaped spells out the characters that can break a line of a log, or change its direction.
func escaped(text string) string {
	var safe strings.Builder
	safe.Grow(len(text))
	for _, r := range text {
		if unicode.IsControl(r) || (r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)) {
			safe.WriteString(fmt.Sprintf(`\u%04x`, r))
		} else {
			safe.WriteRune(r)
		}
	}
	return safe.String()
}

// warn logs each message at most once in ten seconds, and else at the level debug. No lock may be
// held.
func (c *Client) warn(message string, attributes ...any) {
	level, now := slog.LevelDebug, clock()
	c.mu.Lock()
	if last, known := c.warnedAt[message]; !known || now.since(last) >= 10*time.Second {
		level, c.warnedAt[message] = slog.LevelWarn, now
	}
	c.mu.Unlock()
	c.log(level, message, attributes...)
}
