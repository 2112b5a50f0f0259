package brama_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	brama "brama.example/brama.git/clients/go"
)

// A standalone client needs no cluster. In a service, leave Standalone out and set BRAMA_ENDPOINTS.
// Then all its processes share the circuit.
func Example() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	payments := client.MustCircuit(brama.Settings{Name: "payments", Policy: brama.Policy{MaxAttempts: 2}})
	for range 3 {
		fmt.Println(payments.Do(ctx, func(context.Context) error { return errors.New("the bank is down") }))
	}
	// Output:
	// the bank is down
	// the bank is down
	// brama: the circuit payments (open) rejected the call
}

// This is the recommended policy. It needs a cluster, which sheds load by the results of all
// processes.
func ExampleNewClient() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Endpoints: []string{"127.0.0.1:7401"}, Service: "checkout"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	payments := client.MustCircuit(brama.Settings{
		Name: "payments", Policy: brama.Policy{Adaptive: brama.On}, Timeout: 2 * time.Second,
	})
	fmt.Println(brama.Execute(ctx, payments, func(context.Context) (string, error) { return "charged", nil }))
}

func ExampleExecute() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	stock := client.MustCircuit(brama.Settings{Name: "stock"})
	count, err := brama.Execute(ctx, stock, func(context.Context) (int, error) { return 7, nil })
	fmt.Println(count, err)
	// Output: 7 <nil>
}

func ExampleExecuteWithFallback() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	prices := client.MustCircuit(brama.Settings{Name: "prices"})
	if err := prices.Open(ctx, "maintenance", brama.Never); err != nil {
		log.Fatal(err)
	}
	fmt.Println(brama.ExecuteWithFallback(ctx, prices,
		func(context.Context) (string, error) { return "today's price", nil },
		func(_ context.Context, rejection *brama.RejectedError) (string, error) {
			return "yesterday's price, because of " + rejection.Reason, nil
		}))
	// Output: yesterday's price, because of maintenance <nil>
}

// Allow guards work that spans functions, such as reading a stream.
func ExampleCircuit_Allow() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	model := client.MustCircuit(brama.Settings{Name: "model"})
	call, err := model.Allow(ctx)
	if err != nil {
		fmt.Println("rejected")
		return
	}
	defer call.Ignore() // Only the first end counts.
	call.Done(io.ErrUnexpectedEOF)

	status, err := model.Status(ctx)
	fmt.Println(status.Totals.Failures, status.Totals.Ignored, err)
	// Output: 1 0 <nil>
}

// A missing file says nothing bad about the storage, so it counts as a success.
func ExampleSettings() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	storage := client.MustCircuit(brama.Settings{
		Name: "storage", Policy: brama.Policy{MaxAttempts: 1},
		IsSuccessful: func(err error) bool { return err == nil || errors.Is(err, os.ErrNotExist) },
	})
	err = storage.Do(ctx, func(context.Context) error { return os.ErrNotExist })
	fmt.Println(err, storage.State())
	// Output: file does not exist closed
}

// The class of a Failure chooses its rule in the policy.
func ExampleFailure() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	payments := client.MustCircuit(brama.Settings{
		Name: "payments", Policy: brama.Policy{Classes: map[string]int{"declined": brama.Ignored, "outage": 1}},
	})
	for _, class := range []string{"declined", "outage"} {
		err := payments.Do(ctx, func(context.Context) error { return &brama.Failure{Err: errors.New(class), Class: class} })
		fmt.Println(err, payments.State())
	}
	// Output:
	// declined closed
	// outage open
}

func ExampleRejectedError_RetryAfter() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	mail := client.MustCircuit(brama.Settings{Name: "mail"})
	if err := mail.Open(ctx, "maintenance", time.Hour); err != nil {
		log.Fatal(err)
	}
	err = mail.Do(ctx, func(context.Context) error { return nil })
	if rejection, ok := errors.AsType[*brama.RejectedError](err); ok {
		wait, ends := rejection.RetryAfter()
		fmt.Println(rejection.Cause, wait.Round(time.Hour), ends)
	}
	// Output: open 1h0m0s true
}

func ExampleTransport() {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(context.Background())

	search := client.MustCircuit(brama.Settings{Name: "search", Policy: brama.Policy{MaxAttempts: 1}})
	guarded := &http.Client{Transport: &brama.Transport{Circuit: search}}
	for range 2 {
		if response, err := guarded.Get(server.URL); err == nil {
			fmt.Println(response.Status)
			response.Body.Close()
		} else if errors.Is(err, brama.ErrRejected) {
			fmt.Println("rejected")
		}
	}
	// Output:
	// 503 Service Unavailable
	// rejected
}

func ExampleClient_Subscribe() {
	ctx := context.Background()
	client, err := brama.NewClient(brama.Config{Standalone: true})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close(ctx)

	events := make(chan brama.Event, 16)
	subscription, err := client.Subscribe(ctx, brama.Filter{}, func(event brama.Event) { events <- event })
	if err != nil {
		log.Fatal(err)
	}
	defer subscription.Close()

	if err := client.MustCircuit(brama.Settings{Name: "payments"}).Open(ctx, "maintenance", brama.Never); err != nil {
		log.Fatal(err)
	}
	event := <-events
	fmt.Println(event.Type, event.Circuit, event.Reason)
	// Output: circuit_opened payments maintenance
}
