package main

// This replaces recipe.go of examples/queues/jetstream, to measure a backlog without a guard.

import (
	"context"
	"errors"
	"time"

	brama "brama.example/brama.git/clients/go"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var delays []time.Duration

func consume(ctx context.Context, _ jetstream.JetStream, consumer jetstream.Consumer,
	_ *brama.Circuit, handle func(context.Context, []byte) error) error {
	for ctx.Err() == nil {
		msg, err := consumer.Next(jetstream.FetchMaxWait(time.Second))
		if errors.Is(err, nats.ErrTimeout) {
			continue
		} else if err != nil {
			return err
		}
		if err := handle(context.WithoutCancel(ctx), msg.Data()); err != nil {
			return err
		}
		if err := msg.Ack(); err != nil {
			return err
		}
	}
	return nil
}
