// Prints the result of a guarded call, for scripts/package-clients.
package main

import (
	"context"
	"fmt"
	"log"

	brama "brama.example/brama.git/clients/go"
)

func main() {
	client, err := brama.NewClient(brama.Config{Service: "trial"})
	if err != nil {
		log.Fatal(err)
	}
	payments := client.MustCircuit(brama.Settings{Name: "payments"})
	charge := func(context.Context) (string, error) { return "charged", nil }
	result, err := brama.Execute(context.Background(), payments, charge)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(result)
}
