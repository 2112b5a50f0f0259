// Guards http.Get, as ../blocking.py guards requests.get. It has the same input and output.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"time"

	brama "brama.example/brama.git/clients/go"
)

func main() {
	var job struct {
		Circuit, Way string
		URLs         []string
	}
	if err := json.NewDecoder(os.Stdin).Decode(&job); err != nil {
		log.Fatal(err)
	}
	client, err := brama.NewClient(brama.Config{})
	if err != nil {
		log.Fatal(err)
	}
	circuit := client.MustCircuit(brama.Settings{Name: job.Circuit, Policy: brama.Policy{Adaptive: brama.On}})
	var admitted []bool
	for _, url := range job.URLs {
		response, err := brama.Execute(context.Background(), circuit, func(context.Context) (*http.Response, error) {
			response, err := http.Get(url)
			if err == nil && job.Way == "raised" && response.StatusCode >= 400 {
				return nil, errors.Join(errors.New(response.Status), response.Body.Close())
			}
			return response, err
		})
		if err == nil {
			response.Body.Close()
		}
		admitted = append(admitted, !errors.Is(err, brama.ErrRejected))
		time.Sleep(100 * time.Millisecond)
	}
	if err := errors.Join(client.Close(context.Background()), json.NewEncoder(os.Stdout).Encode(admitted)); err != nil {
		log.Fatal(err)
	}
}
