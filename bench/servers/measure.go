package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
)

// Counted from -port. The nodes come first.
const databaseOffset, lanesOffset, portsPerLane = 19, 20, 2

// A stage is what all lanes share.
type stage struct {
	options   *options
	children  *processes
	scenarios []scenario
	// nil unless a guard needs it.
	cluster *cluster
	// The cluster and PostgreSQL, if a lane needs them.
	shared []*process
}

// A finished scenario has a lane for each guard that suits it.
type finished struct {
	lanes []*lane
	err   error
}

func (s *stage) databasePort() int { return s.options.port + databaseOffset }

// measure returns at once after an error or a signal. Lanes may then still run.
func measure(ctx context.Context, o *options, children *processes) (*results, error) {
	s := &stage{options: o, children: children}
	s.scenarios = slices.DeleteFunc(scenarios(&o.parameters), func(c scenario) bool {
		return !slices.Contains(o.scenarios, c.name)
	})
	total := o.seeds * len(s.scenarios)
	done := make(chan finished, total)
	go s.runSeeds(done)

	figures := &results{parameters: o.asFlags()}
	for range total {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case next := <-done:
			if err := errors.Join(next.err, checkAllRunning(s.shared)); err != nil {
				return nil, err
			}
			for _, l := range next.lanes {
				fmt.Fprintln(os.Stderr, l.progress())
				figures.add(l.result())
			}
			// A measurement that ends early keeps what it has.
			if err := figures.save(o.save); err != nil {
				return nil, err
			}
		}
	}
	return figures, nil
}

func (s *stage) runSeeds(done chan<- finished) {
	if err := s.startShared(); err != nil {
		done <- finished{err: err}
		return
	}
	for i := range uint64(s.options.seeds) {
		var light, others errgroup.Group
		others.SetLimit(s.options.parallel)
		start := func(group *errgroup.Group, isLight bool) {
			for index, c := range s.scenarios {
				if c.light == isLight {
					group.Go(func() error {
						done <- s.runScenario(index, s.options.seed+i)
						return nil
					})
				}
			}
		}
		start(&light, true)
		start(&others, false)
		_, _ = light.Wait(), others.Wait()
	}
}

func (s *stage) startShared() error {
	if slices.ContainsFunc(s.options.guards, func(name string) bool { return guardNamed(name).isBrama() }) {
		nodes, err := startCluster(s.children, s.options.port)
		if err != nil {
			return err
		}
		s.cluster, s.shared = nodes, append(s.shared, nodes.process)
	}
	if !slices.ContainsFunc(s.scenarios, func(c scenario) bool { return c.server == pgbouncer }) {
		return nil
	}
	server, err := s.startServer(postgres, s.databasePort(), capacity{})
	if err != nil {
		return err
	}
	s.shared = append(s.shared, server)
	direct, err := newDatabase(s.databasePort())
	if err != nil {
		return err
	}
	defer direct.close()
	return server.await(func() error { return tryCall(direct) })
}

// checkAllRunning finds a loss that would spoil the figures without an error of the load.
func checkAllRunning(children []*process) error {
	for _, child := range children {
		if err := child.checkRunning(); err != nil {
			return err
		}
	}
	return nil
}

// runScenario runs all guards at the same time, so that a busy machine harms them alike.
func (s *stage) runScenario(index int, seed uint64) finished {
	var lanes []*lane
	var group errgroup.Group
	for column, name := range s.options.guards {
		if !guardNamed(name).suits(s.scenarios[index]) {
			continue
		}
		port := s.options.port + lanesOffset + portsPerLane*(index*len(s.options.guards)+column)
		l := &lane{stage: s, scenario: s.scenarios[index], kind: guardNamed(name), seed: seed, port: port}
		lanes = append(lanes, l)
		group.Go(func() error {
			if err := l.run(); err != nil {
				return fmt.Errorf("%s with the guard %s: %w", l.name, name, err)
			}
			return nil
		})
	}
	return finished{lanes, group.Wait()}
}

func (l *lane) result() result {
	return result{
		scenario: l.name, guard: l.kind.name, seed: l.seed, fault: l.fault,
		good: l.score.goodPercent(), wasted: l.score.wasted, p99: l.score.p99(),
		late: l.score.late, timeout: l.timeout,
		story: l.story, stretch: l.stretch, seconds: l.score.seconds,
	}
}

func (l *lane) progress() string {
	var line strings.Builder
	r := l.result()
	fmt.Fprintf(&line, "%-13s %-14s seed %d  good %5.1f  wasted %5d  p99 %5.2f  late %4.2f",
		r.scenario, r.guard, r.seed, r.good, r.wasted, r.p99, r.late)
	if l.job.threads > 0 {
		fmt.Fprintf(&line, "  and %d good calls of the job", l.score.jobGood)
	}
	if l.options.series {
		for second := range int(l.options.length - l.options.from) {
			fmt.Fprintf(&line, " %d/%d", l.score.seconds[second].good, l.score.seconds[second].wasted)
		}
	}
	return line.String()
}
