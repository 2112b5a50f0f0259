package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
)

const (
	envoyProgram = "envoy"
	// Envoy names the cause of each response of its own in this header.
	causeHeader = "Local-Reply"
	// Envoy answers this path itself.
	readyPath = "/ready"
)

var rejectionCauses = regexp.MustCompile(
	"overflow|no_healthy_upstream|concurrency_limit|admission_control|rate_limited")

type object = map[string]any

// An envoyGuard adds its settings to the cluster of one sidecar, and returns its HTTP filters.
type envoyGuard func(l *lane, cluster object) []object

func envoySidecars(guard envoyGuard) *sidecars {
	return &sidecars{
		program: envoyProgram,
		start:   func(l *lane) error { return startEnvoy(l, guard) },
		rejects: func(response *http.Response) bool {
			return rejectionCauses.MatchString(response.Header.Get(causeHeader))
		},
	}
}

// limitRequests knows the healthy load, like the bulkhead.
func limitRequests(l *lane, cluster object) []object {
	cluster["circuit_breakers"] = object{"thresholds": []object{{"max_requests": l.bulkheadSize()}}}
	return nil
}

// limitRate knows the quota of the server, and gives each replica its share, with a second's burst.
func limitRate(l *lane, _ object) []object {
	share := l.headroom * l.rate / float64(l.replicas)
	always := object{"default_value": object{"numerator": 100}}
	return []object{httpFilter("local_ratelimit.v3.LocalRateLimit", object{
		"stat_prefix": "rate", "filter_enabled": always, "filter_enforced": always,
		"token_bucket": object{"max_tokens": math.Ceil(share), "tokens_per_fill": 1, "fill_interval": seconds(1 / share)},
	})}
}

// adapt knows no number of the server. Adaptive concurrency has the example of Envoy's manual.
// Admission control counts a 429, and reacts sooner than with its defaults, which suits short runs.
func adapt(*lane, object) []object {
	return []object{
		httpFilter("adaptive_concurrency.v3.AdaptiveConcurrency", object{"gradient_controller_config": object{
			"sample_aggregate_percentile": object{"value": 90},
			"concurrency_limit_params":    object{"concurrency_update_interval": "0.1s"},
			"min_rtt_calc_params":         object{"jitter": object{"value": 10}, "interval": "60s", "request_count": 50},
		}}),
		httpFilter("admission_control.v3.AdmissionControl", object{
			"success_criteria": object{"http_criteria": object{
				"http_success_status": []object{{"start": http.StatusContinue, "end": http.StatusTooManyRequests}},
			}},
			"sampling_window": "10s",
			"aggression":      object{"default_value": 1.5, "runtime_key": "aggression"},
		}),
	}
}

// startEnvoy runs one process for all sidecars of the lane. Each has its own listener, filters and
// cluster, so they share no state. There is no admin port, no discovery and no sink of statistics.
func startEnvoy(l *lane, guard envoyGuard) error {
	var listeners, clusters []object
	for replica := range l.fleetSize() {
		name := fmt.Sprint("replica-", replica)
		cluster := envoyCluster(l, name)
		listeners = append(listeners, envoyListener(l, replica, name, guard(l, cluster)))
		clusters = append(clusters, cluster)
	}
	// Requests for readiness must pass no filter, so they have a listener after the last replica's.
	listeners = append(listeners, envoyListener(l, l.fleetSize(), "replica-0", nil))
	ready := l.sidecarAddress(l.fleetSize()).String()
	if err := awaitFree(ready); err != nil {
		return fmt.Errorf("start Envoy (-port chooses other ports): %w", err)
	}
	file := filepath.Join(l.children.folder, fmt.Sprintf("envoy-%d.json", l.port))
	config, err := json.Marshal(object{"static_resources": object{"listeners": listeners, "clusters": clusters}})
	if err := errors.Join(err, os.WriteFile(file, config, fileMode)); err != nil {
		return fmt.Errorf("write the configuration of Envoy: %w", err)
	}
	envoy, err := l.startSidecar(fmt.Sprint("Envoy on port ", l.port), exec.Command(envoyProgram,
		"--config-path", file, "--concurrency", "1", "--disable-hot-restart", "--log-level", "error"))
	if err != nil {
		return err
	}
	// Envoy listens long before it answers.
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: trialTimeout}
	return envoy.await(func() error {
		response, err := client.Get("http://" + ready + readyPath)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
}

// envoyCluster has outlier detection: five errors in a row eject the server, as gobreaker does.
func envoyCluster(l *lane, name string) object {
	server := socket(netip.MustParseAddrPort(address(l.port)))
	cluster := object{
		"name": name, "connect_timeout": seconds(l.timeout),
		"load_assignment": object{
			"cluster_name": name,
			"endpoints":    []object{{"lb_endpoints": []object{{"endpoint": object{"address": server}}}}},
		},
		// Otherwise Envoy ignores the ejection of the only server.
		"common_lb_config": object{"healthy_panic_threshold": object{"value": 0}},
		"outlier_detection": object{
			"consecutive_5xx": 5, "interval": "0.5s", "max_ejection_percent": 100,
			"base_ejection_time": seconds(l.options.expiry), "max_ejection_time": seconds(l.options.expiry),
		},
	}
	if l.server == gunicorn {
		// A refused request leaves an unused connection, which would block a worker of the server.
		const options = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
		cluster["typed_extension_protocol_options"] = object{options: typed(options, object{
			"explicit_http_config":         object{"http_protocol_options": object{}},
			"common_http_protocol_options": object{"idle_timeout": "0.01s"},
		})}
	}
	return cluster
}

func envoyListener(l *lane, replica int, cluster string, filters []object) object {
	routes := []object{
		{"match": object{"path": readyPath}, "direct_response": object{"status": http.StatusOK}},
		{"match": object{"prefix": "/"}, "route": object{"cluster": cluster, "timeout": seconds(l.sidecarTimeout(replica))}},
	}
	anyError := object{"op": "GE", "value": object{"default_value": http.StatusBadRequest, "runtime_key": "local"}}
	manager := typed("envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager", object{
		"stat_prefix":  fmt.Sprint("listener-", replica),
		"http_filters": append(filters, httpFilter("router.v3.Router", object{})),
		"route_config": object{"virtual_hosts": []object{{"name": cluster, "domains": []string{"*"}, "routes": routes}}},
		"local_reply_config": object{"mappers": []object{{
			"filter":         object{"status_code_filter": object{"comparison": anyError}},
			"headers_to_add": []object{{"header": object{"key": causeHeader, "value": "%RESPONSE_CODE_DETAILS%"}}},
		}}},
	})
	return object{
		"address":       socket(l.sidecarAddress(replica)),
		"filter_chains": []object{{"filters": []object{{"name": "http", "typed_config": manager}}}},
	}
}

func httpFilter(message string, config object) object {
	return object{"name": message, "typed_config": typed("envoy.extensions.filters.http."+message, config)}
}

func typed(message string, config object) object {
	config["@type"] = "type.googleapis.com/" + message
	return config
}

func socket(at netip.AddrPort) object {
	return object{"socket_address": object{"address": at.Addr().String(), "port_value": at.Port()}}
}

func seconds(value float64) string { return fmt.Sprintf("%.3fs", value) }
