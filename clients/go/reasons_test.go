package brama

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"strings"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

const marker = "MARKER4711"

// recordedConfig sends all requests to the node through a proxy, which writes them to sent.
func recordedConfig(t *testing.T, sent io.Writer) Config {
	config := clusterConfig(t)
	authority, err := os.ReadFile(config.CA)
	must(t, err)
	trusted, node := x509.NewCertPool(), config.Endpoints[0]
	trusted.AppendCertsFromPEM(authority)
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trusted}}, FlushInterval: -1,
		ErrorLog: slog.NewLogLogger(silent.Handler(), slog.LevelError),
		Director: func(request *http.Request) {
			dump, _ := httputil.DumpRequest(request, true)
			sent.Write(dump)
			request.URL.Scheme, request.URL.Host = "https", node
		},
	})
	t.Cleanup(proxy.Close)
	config.Endpoints, config.CA = []string{proxy.Listener.Addr().String()}, ""
	return config
}

func lastReason(t *testing.T, circuit *Circuit) string {
	must(t, circuit.client.Flush(background))
	var found struct {
		Reason string `json:"last_reason"`
	}
	must(t, json.Unmarshal(status(t, circuit).Data, &found))
	return found.Reason
}

func TestTheTextOfAnErrorIsSentOnlyOnRequest(t *testing.T) {
	address := "http://" + unreachableConfig(t).Endpoints[0] + "/bot" + marker + "?key=hunter2"
	guarded := func(wrap func(error) error) func(*Circuit) {
		return func(circuit *Circuit) {
			circuit.Do(background, func(context.Context) error {
				_, err := http.Get(address)
				return wrap(err)
			})
		}
	}
	for title, c := range map[string]struct {
		fail   func(*Circuit)
		reason string
	}{
		"refused": {guarded(func(err error) error { return err }), "url.Error: ECONNREFUSED"},
		"wrapped": {guarded(func(err error) error { return fmt.Errorf("%s: %w", marker, err) }), "url.Error: ECONNREFUSED"},
		"group":   {guarded(func(err error) error { return errors.Join(errors.New(marker), err) }), "url.Error: ECONNREFUSED"},
		"class":   {guarded(func(err error) error { return &Failure{Err: err, Class: "own"} }), "url.Error: ECONNREFUSED"},
		"text":    {guarded(func(error) error { return errors.New(marker) }), "error"},
		"transport": {func(circuit *Circuit) {
			// An http.Client as the base puts the URL into the error that the circuit sees.
			(&http.Client{Transport: &Transport{Circuit: circuit, Base: viaClient{http.DefaultClient}}}).Get(address)
		}, "url.Error: ECONNREFUSED"},
	} {
		for _, reasons := range []Reasons{"", ReasonsText} {
			t.Run(title+"/"+string(reasons), func(t *testing.T) {
				var sent, log lockedBuffer
				config := recordedConfig(t, &sent)
				config.Reasons, config.Logger = reasons, slog.New(slog.NewTextHandler(&log, nil))
				circuit := connectedWith(t, config, Settings{Policy: Policy{MaxAttempts: 1, Expiry: time.Hour}})
				c.fail(circuit)
				reason := lastReason(t, circuit)
				matches(t, circuit.Do(background, succeed), ErrRejected)
				eventually(t, "the text in the log", func() bool { return strings.Contains(log.String(), marker) })
				must(t, circuit.client.Close(background))

				equal(t, strings.Contains(log.String()+sent.String(), "hunter2"), false)
				equal(t, strings.Contains(sent.String(), marker), reasons == ReasonsText)
				if reasons == ReasonsText {
					equal(t, strings.Contains(reason, marker), true)
				} else {
					equal(t, reason, c.reason)
				}
			})
		}
	}
}

type viaClient struct{ *http.Client }

func (c viaClient) RoundTrip(request *http.Request) (*http.Response, error) { return c.Do(request) }

func TestStatedReasonsAndThoseOfTheClientAreStored(t *testing.T) {
	circuit := connected(t, Settings{Timeout: time.Hour})
	circuit.Do(background, func(context.Context) error { return &Failure{Err: errBoom, Reason: "over the quota, token=1"} })
	equal(t, lastReason(t, circuit), "over the quota, token=***")
	equal(t, circuit.classifier.TimedOut("no result within", time.Second).Reason, "no result within 1s")
}

func TestTheLogLeavesOutAnOldFailure(t *testing.T) {
	var log lockedBuffer
	config := Config{Standalone: true, Logger: slog.New(slog.NewTextHandler(&log, nil))}
	circuit := newClient(t, config).MustCircuit(Settings{Name: "pay"})
	circuit.Do(background, fail)
	*private[base.Instant](circuit.gate, "lastFailedAt") = base.Now().Add(-2 * time.Minute)
	must(t, circuit.Open(background, "", Never))
	matches(t, circuit.Do(background, succeed), ErrRejected)
	eventually(t, "the line", func() bool { return strings.Contains(log.String(), "rejects calls") })
	equal(t, strings.Contains(log.String(), "boom"), false)
}

func TestTheRefusalOfALowFeatureLevelReachesTheProgram(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotImplemented)
		fmt.Fprint(w, "{\"reason\": \"REFUSED\", \"detail\": \"this client needs feature level 7: run `brama cluster upgrade`\"}")
	}))
	defer node.Close()
	var log lockedBuffer
	config := Config{Endpoints: []string{node.Listener.Addr().String()}, Timeout: 50 * time.Millisecond}
	config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	must(t, newClient(t, config).MustCircuit(Settings{Name: "pay"}).Do(background, succeed))
	eventually(t, "the hint", func() bool { return strings.Contains(log.String(), "brama cluster upgrade") })
}
