// Posts each message of a stream of JetStream to a URL. ../README.md describes it.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	brama "brama.example/brama.git/clients/go"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

var (
	url     = flag.String("url", "", "the URL of the dependency (required)")
	broker  = flag.String("broker", nats.DefaultURL, "the URL of the broker")
	queue   = flag.String("queue", "orders", "the name of the stream, its subject and the circuit")
	workers = flag.Int("workers", 1, "the messages that are handled at a time")
	timeout = flag.Duration("timeout", 5*time.Second, "the limit of a call")
	lease   = flag.Duration("lease", 30*time.Second, "the AckWait of the consumer")
)

func post(ctx context.Context, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, *url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= 300 {
		return &brama.Failure{Err: errors.New(response.Status), Class: strconv.Itoa(response.StatusCode)}
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func setDelays(list string) error {
	delays = nil
	for _, text := range strings.Split(list, ",") {
		delay, err := time.ParseDuration(text)
		if err != nil {
			return err
		}
		delays = append(delays, delay)
	}
	return nil
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := brama.NewClient(brama.Config{Service: "orders-go"})
	if err != nil {
		return err
	}
	defer client.Close(context.Background())
	circuit, err := client.Circuit(brama.Settings{Name: *queue, Policy: brama.Policy{Adaptive: brama.On}, Timeout: *timeout})
	if err != nil {
		return err
	}
	connection, err := nats.Connect(*broker)
	if err != nil {
		return err
	}
	defer connection.Close()
	js, err := jetstream.New(connection)
	if err != nil {
		return err
	}
	consumer, err := declare(ctx, js, *queue, *lease)
	if err != nil {
		return err
	}
	ends := make(chan error)
	for range *workers {
		go func() { ends <- consume(ctx, js, consumer, circuit, post) }()
	}
	for range *workers {
		err = errors.Join(err, <-ends)
		stop() // An error of the broker ends the process, and its supervisor starts another.
	}
	return errors.Join(err, connection.Flush()) // This sends the last acknowledgements.
}

func main() {
	flag.Func("delays", "the waits after each failure (default 4s,16s,64s,256s)", setDelays)
	if flag.Parse(); *url == "" || *workers < 1 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
