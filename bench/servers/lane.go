package main

import (
	"errors"
	"slices"
	"time"
)

// The load begins after this time, in which all workers start and all clients get their views.
const warmUp = 2 * time.Second

// A lane is one scenario with one guard and one seed. Its times are seconds since `start`.
type lane struct {
	*stage
	scenario
	kind guardKind
	seed uint64
	// The port of its server. The next one is for a server behind that.
	port int

	serving    *process
	dependency dependency
	sidecars   []*process
	fleet      []member
	start      time.Time
	score      score
	cleanups   []func()
}

// A member is one replica. Its route leads to the server, or to its sidecar.
type member struct {
	guard guard
	route dependency
}

func (l *lane) now() float64          { return time.Since(l.start).Seconds() }
func (l *lane) sleepUntil(at float64) { time.Sleep(duration(at - l.now())) }
func (l *lane) faultBegins() float64  { return l.options.from * l.stretch }
func (l *lane) faultEnds() float64    { return l.faultBegins() + l.options.lasts*l.stretch }

// run fills in the score.
func (l *lane) run() error {
	defer func() {
		for _, cleanup := range slices.Backward(l.cleanups) {
			cleanup()
		}
	}()
	if err := l.startDependency(); err != nil {
		return err
	}
	if err := l.startFleet(); err != nil {
		return err
	}
	l.start = time.Now().Add(warmUp)
	outageEnded := make(chan error)
	go func() { outageEnded <- l.causeOutage() }()
	l.sendLoad()
	if err := <-outageEnded; err != nil {
		return err
	}
	if l.score.possible == 0 {
		return errors.New("the server could have answered no request; a longer -length may help")
	}
	return checkAllRunning(append(l.sidecars, l.serving))
}

func (l *lane) startFleet() error {
	if l.kind.sidecars != nil {
		return l.useSidecars()
	}
	for replica := range l.fleetSize() {
		guard, err := l.newGuard(replica)
		if err != nil {
			return err
		}
		l.fleet = append(l.fleet, member{guard, l.dependency})
	}
	return nil
}

func (l *lane) startDependency() (err error) {
	if l.server != pgbouncer {
		l.dependency = newWebServer(address(l.port))
	} else if l.dependency, err = newDatabase(l.port); err != nil {
		return err
	}
	l.cleanups = append(l.cleanups, l.dependency.close)
	if l.serving, err = l.serve(l.server, l.port); err != nil {
		return err
	}
	if l.server == haproxy {
		if _, err := l.serve(nginx, l.port+1); err != nil {
			return err
		}
	}
	return l.serving.await(func() error { return tryCall(l.dependency) })
}

// serve starts a server that ends with the lane.
func (l *lane) serve(kind serverKind, port int) (*process, error) {
	server, err := l.startServer(kind, port, l.capacity())
	if err == nil {
		l.cleanups = append(l.cleanups, server.stop)
	}
	return server, err
}

func (l *lane) causeOutage() (err error) {
	l.sleepUntil(l.faultBegins())
	switch l.outage {
	case lockOutage:
		err = l.dependency.(*database).lock(l.options.lasts)
	case restartOutage:
		l.serving.stop()
		l.sleepUntil(l.faultEnds())
		l.serving, err = l.serve(l.server, l.port)
	}
	return err
}
