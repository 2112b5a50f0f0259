package main

import (
	"context"
	"errors"
	"log"
	"maps"
	"strings"
	"time"

	brama "brama.example/brama.git/clients/go"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The waits after each failure. Their sum must outlast an outage.
var delays = []time.Duration{4 * time.Second, 16 * time.Second, 64 * time.Second, 256 * time.Second}

// consume handles one message at a time, until ctx ends or the broker fails.
func consume(ctx context.Context, js jetstream.JetStream, consumer jetstream.Consumer,
	circuit *brama.Circuit, handle func(context.Context, []byte) error) error {
	for circuit.WaitReady(ctx) == nil {
		msg, err := consumer.Next(jetstream.FetchMaxWait(time.Second)) // It prefetches nothing.
		if errors.Is(err, nats.ErrTimeout) {
			continue
		} else if err != nil {
			return err
		}
		meta, err := msg.Metadata()
		if err != nil {
			return err
		}
		switch called, failure := tryCall(ctx, msg, meta.NumDelivered > 1, circuit, handle); {
		case !called: // The process ends, so another one gets the message at once.
			err = msg.Nak()
		case failure == nil:
			err = msg.Ack()
		case meta.NumDelivered <= uint64(len(delays)):
			log.Printf("message %d has failed: %v", meta.Sequence.Stream, failure)
			err = msg.NakWithDelay(delays[meta.NumDelivered-1])
		default:
			dead := &nats.Msg{Subject: "dead." + msg.Subject(), Header: msg.Headers(), Data: msg.Data()}
			maps.DeleteFunc(dead.Header, func(name string, _ []string) bool {
				return strings.HasPrefix(name, "Nats-") // These were meant for the first stream.
			})
			if _, err = js.PublishMsg(context.WithoutCancel(ctx), dead); err == nil {
				err = msg.Ack()
			} else { // Such as a full stream. The other messages go on.
				log.Printf("message %d cannot become a dead letter: %v", meta.Sequence.Stream, err)
				err = msg.NakWithDelay(delays[len(delays)-1])
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// tryCall waits out rejections until it has made one call, or ctx ends. A call that has begun
// runs to its end. The lease of the message lasts throughout.
func tryCall(ctx context.Context, msg jetstream.Msg, again bool, circuit *brama.Circuit,
	handle func(context.Context, []byte) error) (called bool, failure error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for circuit.WaitReady(ctx) == nil {
			call, err := circuit.Allow(context.WithoutCancel(ctx))
			if err == nil {
				err = handle(call.Context(), msg.Data())
				if err != nil && again && circuit.State() == brama.StateHalfOpen {
					call.Ignore() // The message can be bad, so another one probes.
				} else {
					call.Done(err)
				}
			}
			rejected, ok := errors.AsType[*brama.RejectedError](err)
			if !ok {
				called, failure = true, err
				return
			}
			wait, _ := rejected.RetryAfter()
			time.Sleep(min(max(wait, 100*time.Millisecond), time.Second))
		}
	}()
	for {
		select {
		case <-done:
			return called, failure
		case <-time.After(time.Second): // Far below AckWait.
			_ = msg.InProgress() // If this is lost, the next one renews the lease.
		}
	}
}
