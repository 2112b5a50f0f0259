package brama

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"net/url"
	"strings"
	"syscall"
	"testing"
	"time"
)

// These benchmarks are for the profiler. bench/calls/run has the figures beside gobreaker.

func BenchmarkSuccess(b *testing.B) {
	waits := func(ctx context.Context) error {
		ctx.Done()
		return nil
	}
	for title, c := range map[string]struct {
		settings Settings
		work     func(context.Context) error
	}{
		"classic":      {Settings{}, succeed},
		"slow calls":   {Settings{Policy: Policy{SlowCallDuration: time.Minute}}, succeed},
		"adaptive":     {Settings{Policy: Policy{Adaptive: On}}, succeed},
		"timeout":      {Settings{Policy: Policy{Adaptive: On}, Timeout: time.Minute}, succeed},
		"used timeout": {Settings{Policy: Policy{Adaptive: On}, Timeout: time.Minute}, waits},
	} {
		b.Run(title, func(b *testing.B) {
			for circuit := connected(b, c.settings); b.Loop(); {
				circuit.Do(background, c.work)
			}
		})
	}
}

func BenchmarkFailure(b *testing.B) {
	for title, err := range map[string]error{
		"plain":    errors.New("connection to db-7.internal:5432 was refused"),
		"10 KB":    errors.New(strings.Repeat("GET https://me:pw@bank/pay?id=1 token=abc failed; ", 200)),
		"wrapped":  fmt.Errorf("charge the card: %w", errBoom),
		"net/http": &url.Error{Op: "Get", URL: "https://bank/pay", Err: &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}},
		"SDK":      LedgerError{500, errBoom},
	} {
		b.Run(title, func(b *testing.B) {
			for circuit := connected(b, Settings{Policy: Policy{MaxAttempts: 1 << 30}}); b.Loop(); {
				circuit.Do(background, func(context.Context) error { return err })
			}
		})
	}
}

func BenchmarkFallback(b *testing.B) {
	circuit := connected(b, Settings{})
	must(b, circuit.Open(background, "test", Never))
	for b.Loop() {
		ExecuteWithFallback(background, circuit, nil, func(context.Context, *RejectedError) (int, error) { return 1, nil })
	}
}

func BenchmarkItem(b *testing.B) {
	endless := func(context.Context) iter.Seq2[int, error] {
		return func(yield func(int, error) bool) {
			for yield(1, nil) {
			}
		}
	}
	for _, timeout := range []time.Duration{0, time.Minute} {
		b.Run(timeout.String(), func(b *testing.B) {
			for range Stream(background, connected(b, Settings{StreamTimeout: timeout}), endless) {
				if !b.Loop() {
					break
				}
			}
		})
	}
}
