//go:build unix

// Compare measures the processor time of guarded calls beside gobreaker, in alternating rounds.
// It starts the nodes with the program that BRAMA_BIN names.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	brama "brama.example/brama.git/clients/go"
	"github.com/sony/gobreaker/v2"
)

const rounds, calls = 15, 50_000

var background = context.Background()

func main() {
	nodes := exec.Command(os.Getenv("BRAMA_BIN"), "dev", "--free-ports", "--json", "--log-level", "error")
	output, err := nodes.StdoutPipe()
	must(err)
	must(nodes.Start())
	defer nodes.Wait()
	defer nodes.Process.Signal(syscall.SIGTERM)
	var ready struct {
		Nodes []struct {
			Address string `json:"client_address"`
		}
	}
	must(json.NewDecoder(output).Decode(&ready))
	client, err := brama.NewClient(brama.Config{Endpoints: []string{ready.Nodes[0].Address}, Timeout: time.Minute})
	must(err)
	defer client.Close(background)

	refused := &url.Error{Op: "Get", URL: "https://bank/pay", Err: &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}}
	compare(client, "success", error(nil))
	compare(client, "failure", errors.New("connection refused"))
	compare(client, "failure, text of 10 KB", errors.New(strings.Repeat("GET https://me:pw@bank/pay?id=1 token=abc failed; ", 200)))
	compare(client, "failure, wrapped", fmt.Errorf("charge the card: %w", errors.New("connection refused")))
	compare(client, "failure of net/http", refused)
	compare(client, "failure and success", errors.New("connection refused"), nil)
}

// compare takes one result, or two that alternate.
func compare(client *brama.Client, title string, results ...error) {
	number := 0
	result := func() error {
		number++
		return results[number&(len(results)-1)]
	}
	circuit := client.MustCircuit(brama.Settings{Name: title, Policy: brama.Policy{MaxAttempts: math.MaxInt32}})
	must(circuit.Register(background))
	peer := gobreaker.NewCircuitBreaker[int](gobreaker.Settings{ReadyToTrip: func(gobreaker.Counts) bool { return false }})
	var own, other, ratios []float64
	for round := range rounds {
		own = append(own, nanoseconds(func() {
			brama.Execute(background, circuit, func(context.Context) (int, error) { return 1, result() })
		}))
		other = append(other, nanoseconds(func() { peer.Execute(func() (int, error) { return 1, result() }) }))
		ratios = append(ratios, own[round]/other[round])
	}
	status, err := circuit.Status(background)
	if must(err); status.Totals.Successes+status.Totals.Failures != rounds*calls {
		panic(fmt.Sprintf("the cluster has the totals %+v", status.Totals))
	}
	fmt.Printf("%-24s Brama %4.0f ns, gobreaker %4.0f ns, ratio %.2f\n", title, median(own), median(other), median(ratios))
}

func nanoseconds(call func()) float64 {
	began := processorTime()
	for range calls {
		call()
	}
	return float64(processorTime()-began) / calls
}

// processorTime includes the goroutines of the client.
func processorTime() time.Duration {
	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

func must(err error) {
	if err != nil {
		panic(err)
	}
}
