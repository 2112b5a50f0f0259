package main

import (
	"cmp"
	"fmt"
	"math"
)

const (
	// A long call, and a patient replica, have this multiple as their timeout.
	longTimeouts, patientTimeouts = 5, 5
	// One replica in so many is patient.
	replicasPerPatient = 5
	// The job of `batch` has few processes. The other jobs have many, with few threads in each.
	batchProcesses, threadsPerWorker = 2, 2
	// Beside such a job, the users make this share of the load, and the server takes this multiple.
	usersShare, sharedCapacity = 0.75, 2
)

// An outage is a fault during which the server answers nothing.
type outage int

const (
	noOutage outage = iota
	lockOutage
	restartOutage
)

// A job is another service, whose threads make one call after the other during the fault. Its
// requests are not counted as good.
type job struct {
	// The threads of all processes together.
	processes, threads int
	// Whether a thread waits for the time that a rejection states.
	polite bool
}

func newJob(processes, threads int) job {
	return job{processes: min(processes, threads), threads: threads}
}

// A scenario is a fleet, a server and a fault. Times are seconds.
type scenario struct {
	name, fault string
	// The heading of its timeline. The default is `fault`.
	story                  string
	server                 serverKind
	replicas, retries      int
	rate, latency, timeout float64
	// The healthy capacity or quota, as a multiple of `rate`.
	headroom float64
	// A light scenario makes few calls. So it lasts `stretch` times as long, beside the others.
	light   bool
	stretch float64
	// The fault multiplies the load or the time of a call, or adds to that time.
	spike, slowdown, added float64
	outage                 outage
	job                    job
	// Whether the load ends with the fault, so that no easy seconds raise the score.
	endsWithFault bool
	// So many replicas have a longer timeout.
	patient int
}

// scenarios lists them in the order of the table.
func scenarios(p *parameters) []scenario {
	slower := fmt.Sprintf("calls %g times as long", p.factor)
	busier := fmt.Sprintf("%g times the load", p.factor)
	longCalls := fmt.Sprintf(", calls of %g s", p.long)
	all := []scenario{
		{name: "backlog", fault: "gunicorn: " + slower, server: gunicorn, slowdown: p.factor,
			story: "Overload: a web server becomes too slow"},
		{name: "three", fault: "gunicorn: " + slower + ", 3 replicas",
			server: gunicorn, slowdown: p.factor, replicas: 3},
		{name: "quiet", fault: fmt.Sprintf("gunicorn: %s, %g calls/s", slower, p.rate/20),
			server: gunicorn, slowdown: p.factor,
			light: true, rate: p.rate / 20, latency: 10 * p.latency, timeout: 10 * p.timeout},
		{name: "spike", fault: "gunicorn: " + busier + ", one retry",
			server: gunicorn, spike: p.factor, retries: 1},
		{name: "long-spike", fault: "gunicorn: " + busier + longCalls,
			server: gunicorn, spike: p.factor,
			light: true, rate: p.rate / 10, latency: p.long, timeout: longTimeouts * p.long},
		{name: "pool", fault: "PgBouncer: " + slower, server: pgbouncer, slowdown: p.factor},
		{name: "batch", fault: "gunicorn: a batch job retries rejections",
			server: gunicorn, job: newJob(batchProcesses, p.workers)},
		{name: "lock", fault: "PostgreSQL: a lock blocks all queries",
			server: pgbouncer, outage: lockOutage},
		{name: "restart", fault: "PgBouncer is down", server: pgbouncer, outage: restartOutage,
			story: "Outage: a database is down"},
		{name: "down", fault: "nginx is down", server: nginx, outage: restartOutage},
		{name: "quota", fault: "nginx: 429 at " + busier, server: nginxQuota, spike: p.factor},
		{name: "retry-after", fault: "nginx: 429 with Retry-After",
			server: nginxRetryAfter, spike: p.factor},
		{name: "long-quota", fault: "nginx: 429 at " + busier + longCalls,
			server: nginxQuota, spike: p.factor,
			light: true, rate: p.rate / 10, latency: p.long, timeout: longTimeouts * p.long},
		{name: "counted", fault: "HAProxy: refused calls count against the quota",
			server: haproxy, spike: p.factor},
		{name: "far", fault: fmt.Sprintf("nginx: %.3g s more latency", p.added*p.timeout),
			server: nginx, added: p.added * p.timeout},
		{name: "two-services", fault: fmt.Sprintf("nginx: %g s more latency, two timeouts", p.timeout),
			server: nginx, added: p.timeout, patient: max(1, p.replicas/replicasPerPatient)},
		besideJob(p, scenario{name: "greedy", fault: "gunicorn", server: gunicorn}, false),
		besideJob(p, scenario{name: "greedy-quota", fault: "nginx with a quota", server: nginxQuota}, false),
		besideJob(p, scenario{name: "polite", fault: "gunicorn", server: gunicorn}, true),
		besideJob(p, scenario{name: "polite-quota", fault: "nginx with a quota", server: nginxQuota}, true),
	}
	for i := range all {
		all[i].fillIn(p)
	}
	return all
}

// besideJob adds a job that has more processes than the users' service.
func besideJob(p *parameters, s scenario, polite bool) scenario {
	s.job = newJob((p.workers+threadsPerWorker-1)/threadsPerWorker, p.workers)
	s.job.polite = polite
	habit := "retry rejections"
	if polite {
		habit = "wait as told"
	}
	s.fault += fmt.Sprintf(": %d workers %s", s.job.processes, habit)
	s.rate, s.headroom, s.endsWithFault = usersShare*p.rate, sharedCapacity/usersShare, true
	return s
}

// fillIn sets what the scenario leaves open.
func (s *scenario) fillIn(p *parameters) {
	s.story = cmp.Or(s.story, s.fault)
	s.replicas = cmp.Or(s.replicas, p.replicas)
	s.rate = cmp.Or(s.rate, p.rate)
	s.latency = cmp.Or(s.latency, p.latency)
	s.timeout = cmp.Or(s.timeout, p.timeout)
	s.headroom = cmp.Or(s.headroom, p.headroom)
	s.spike = cmp.Or(s.spike, 1)
	s.slowdown = cmp.Or(s.slowdown, 1)
	s.stretch = 1
	if s.light {
		s.stretch = p.stretch
	}
}

// capacity is what the healthy server takes: calls at once, and calls a second.
func (s *scenario) capacity() capacity {
	return capacity{
		slots: int(math.Round(s.headroom * s.rate * s.latency)),
		quota: int(math.Round(s.headroom * s.rate)),
	}
}

// possibleShare is the share of the requests that the server can answer during the fault.
func (s *scenario) possibleShare() float64 {
	if s.outage != noOutage {
		return 0
	}
	return min(1, s.headroom/s.slowdown/s.spike)
}

func (s *scenario) fleetSize() int { return s.replicas + s.job.processes }

func (s *scenario) isPatient(replica int) bool { return replica < s.patient }
func (s *scenario) isJob(replica int) bool     { return replica >= s.replicas }

func (s *scenario) timeoutOf(replica int) float64 {
	if s.isPatient(replica) {
		return patientTimeouts * s.timeout
	}
	return s.timeout
}
