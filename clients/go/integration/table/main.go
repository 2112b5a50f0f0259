//go:build unix

// Table measures one row of bench/calls/run, which explains the arguments and the output.
package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"syscall"
	"time"

	brama "brama.example/brama.git/clients/go"
	"github.com/sony/gobreaker/v2"
)

const batch, timeout = 10_000, 10 * time.Second

func main() {
	var kind string
	var count, rounds int
	var seconds float64
	_, err := fmt.Sscan(strings.Join(os.Args[1:], " "), &kind, &count, &seconds, &rounds)
	must(err)
	background := context.Background()
	client, err := brama.NewClient(brama.Config{Timeout: time.Minute})
	must(err)
	defer client.Close(background)

	var result error
	attempts := 5
	switch kind {
	case "failure":
		attempts, result = math.MaxInt32, errors.New("connection to db-7.internal:5432 was refused")
	case "rejection":
		attempts, result = 1, errors.New("connection to db-7.internal:5432 was refused")
	}
	settings := brama.Settings{Policy: brama.Policy{MaxAttempts: attempts, Expiry: time.Hour}}
	if kind == "adaptive" || kind == "timeout" {
		settings.Policy = brama.Policy{Adaptive: brama.On}
	}
	if kind == "timeout" {
		settings.Timeout = timeout
	}
	work := func(context.Context) (int, error) { return 1, result }
	trips := func(counts gobreaker.Counts) bool { return int(counts.ConsecutiveFailures) >= attempts }
	var ours, theirs []func() error
	for number := range count {
		settings.Name = fmt.Sprint("c", number)
		circuit := client.MustCircuit(settings)
		must(circuit.Register(background))
		peer := gobreaker.NewCircuitBreaker[int](gobreaker.Settings{ReadyToTrip: trips, Timeout: time.Hour})
		ours = append(ours, func() error {
			_, err := brama.Execute(background, circuit, work)
			return err
		})
		theirs = append(theirs, func() error {
			_, err := peer.Execute(func() (int, error) { return 1, result })
			return err
		})
		if kind == "timeout" {
			theirs[number] = func() error {
				ctx, cancel := context.WithTimeout(background, timeout)
				defer cancel()
				_, err := peer.Execute(func() (int, error) { return work(ctx) })
				return err
			}
		}
		ours[number]()
		theirs[number]()
	}
	time.Sleep(3 * time.Second) // New circuits get their stream.

	nanoseconds := func(calls []func() error, finish func()) float64 {
		began, made := processorSeconds(), 0
		for processorSeconds()-began < seconds {
			for range max(1, batch/count) {
				for _, call := range calls {
					if err := call(); (err != nil && err != result) != (kind == "rejection") {
						panic(fmt.Sprint("a call has ended with ", err))
					}
				}
				made += count
			}
		}
		finish()
		return (processorSeconds() - began) / float64(made) * 1e9
	}
	for range rounds {
		fmt.Println(nanoseconds(ours, func() { must(client.Flush(background)) }), nanoseconds(theirs, func() {}))
	}
}

func processorSeconds() float64 {
	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
