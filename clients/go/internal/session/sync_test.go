package session

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/admission"
	"brama.example/brama.git/clients/go/internal/base"
	"brama.example/brama.git/clients/go/internal/transport"
)

func TestTheModeOfTheHighestRevisionOfOneClusterHolds(t *testing.T) {
	rt, g := unwatched()
	const forced, ending = `"admit": "none", "mode": {}`, `"admit": "none", "mode": {"remaining_ms": 1}`
	for _, step := range []struct {
		why, cluster string
		hasQuorum    bool
		revision     int
		view         string
		admits       bool
	}{
		{"an opening is no mode", "a", false, 1, `"admit": "none"`, true},
		{"a mode", "a", false, 5, forced, false},
		{"an older absence", "a", false, 4, `"admit": "all"`, false},
		{"an older view with a quorum", "a", true, 4, `"admit": "all"`, false},
		{"another cluster", "b", false, 9, `"admit": "all"`, false},
		{"a newer absence", "a", false, 6, `"admit": "none"`, true},
		{"a mode that ends", "a", false, 7, ending, true},
		{"the known end stays", "a", false, 7, forced, true},
		{"a mode with a quorum", "a", true, 8, forced, false},
		{"an absence after the last view", "a", false, 9, `"admit": "missing"`, true},
		{"another mode", "a", false, 10, forced, false},
		{"a replaced cluster", "b", true, 1, `"admit": "all"`, true},
	} {
		var message base.SyncResponse
		must(t, json.Unmarshal(fmt.Appendf(nil,
			`{"header": {"cluster_id": %q}, "views": [{"name": {"identifier": "pay"}, "generation": 1, "revision": %d, %s}]}`,
			step.cluster, step.revision, step.view), &message))
		if step.hasQuorum {
			rt.apply(transport.Node{}, &message, false)
		} else {
			rt.rememberModes(&message)
		}
		time.Sleep(2 * time.Millisecond)
		if err := g.Admit(background, &admission.Ticket{}, 0); (err == nil) != step.admits {
			t.Fatal(step.why, err)
		}
	}
}
