package main

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

func TestOnlyARejectionOfASidecarWastesNoCall(t *testing.T) {
	for _, c := range []struct {
		guard, header, value string
		wanted               tally
	}{
		{"proxy", "Brama-Rejected", "shedding", tally{rejected: 1}},
		{"proxy", "Brama-Error", "upstream_timeout", tally{wasted: 2}},
		{"envoy-limit", causeHeader, "upstream_reset_before_response_started{overflow}", tally{rejected: 1}},
		{"envoy-limit", causeHeader, "response_timeout", tally{wasted: 2}},
	} {
		sidecar := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(c.header, c.value)
			w.WriteHeader(http.StatusServiceUnavailable)
		}))
		route := newWebServer(sidecar.Listener.Addr().String())
		route.rejects = guardNamed(c.guard).sidecars.rejects
		l := &lane{stage: &stage{options: &options{}}, scenario: scenario{replicas: 1, retries: 1, timeout: 60, stretch: 1}}
		l.fleet = []member{{noGuard(l), route}}
		_ = l.request(0, 0)
		sidecar.Close()
		var sum tally
		for _, calls := range l.score.seconds {
			sum.add(calls)
		}
		if sum != c.wanted {
			t.Errorf("%s: %s gives %+v, and not %+v", c.header, c.value, sum, c.wanted)
		}
	}
}

func TestEnvoyIsLeftOutIfItIsNotInstalled(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	o := &options{guards: []string{"proxy", "envoy-limit", "none"}}
	if err := o.keepInstalledGuards(true); err == nil {
		t.Error("a guard that the user has named was left out silently")
	}
	if err := o.keepInstalledGuards(false); err != nil || !slices.Equal(o.guards, []string{"proxy", "none"}) {
		t.Errorf("the guards are %v, with the error %v", o.guards, err)
	}
}
