// A checkout service in Go. ../README.md describes it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	brama "brama.example/brama.git/clients/go"
)

func checkout(bank *http.Client) (status int, text string) {
	response, err := bank.Get(os.Getenv("PAYMENTS_URL"))
	if errors.Is(err, brama.ErrRejected) {
		return http.StatusServiceUnavailable, "rejected"
	}
	if err != nil {
		return http.StatusBadGateway, "failed"
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return http.StatusBadGateway, "failed"
	}
	return http.StatusOK, "paid"
}

func main() {
	client, err := brama.NewClient(brama.Config{Service: "checkout-go", UnreachableAfter: 30 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	payments := client.MustCircuit(brama.Settings{
		Name:   "payments",
		Policy: brama.Policy{MaxAttempts: 3},
	})
	if err := payments.Register(context.Background()); err != nil {
		log.Fatal(err)
	}
	bank := &http.Client{Transport: &brama.Transport{Circuit: payments}, Timeout: 10 * time.Second}

	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		status, text := checkout(bank)
		w.WriteHeader(status)
		fmt.Fprintln(w, text)
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}
