package main

import (
	"context"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// declare makes the stream, one for its dead letters, and the consumer that all processes share.
func declare(ctx context.Context, js jetstream.JetStream, queue string, lease time.Duration) (jetstream.Consumer, error) {
	for name, subject := range map[string]string{queue: queue, "dead-" + queue: "dead." + queue} {
		stream := jetstream.StreamConfig{Name: name, Subjects: []string{subject}, Retention: jetstream.WorkQueuePolicy}
		if _, err := js.CreateStream(ctx, stream); err != nil {
			return nil, err
		}
	}
	return js.CreateOrUpdateConsumer(ctx, queue, jetstream.ConsumerConfig{
		Durable:       "workers",
		AckWait:       lease,
		MaxDeliver:    -1, // Only a failed call makes a dead letter.
		MaxAckPending: -1, // Delayed messages count as pending, and must not block the others.
	})
}
