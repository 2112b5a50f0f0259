package main

import (
	"slices"
	"sync"
)

// A tally counts the calls that succeeded, that were made and failed, and that were not made.
type tally struct{ good, wasted, rejected int }

func (t *tally) add(other tally) {
	*t = tally{t.good + other.good, t.wasted + other.wasted, t.rejected + other.rejected}
}

// A score counts from the start of the fault to the end of the run.
type score struct {
	mutex sync.Mutex
	// The requests that the server could have answered, and the longest delay of the load.
	possible, late float64
	// The seconds of each good request, without those of the batch job.
	times           []float64
	wasted, jobGood int
	// By the second since the start of the fault. The seconds before it are negative.
	seconds map[int]tally
}

// expect notes a request that the server can answer with this probability.
func (s *score) expect(possible, late float64) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.possible += possible
	s.late = max(s.late, late)
}

// add notes a request that began in this second, and has ended.
func (s *score) add(second int, calls tally, took float64, isJob bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.seconds == nil {
		s.seconds = map[int]tally{}
	}
	sum := s.seconds[second]
	sum.add(calls)
	s.seconds[second] = sum
	if second < 0 {
		return
	}
	s.wasted += calls.wasted
	if isJob {
		s.jobGood += calls.good
	} else if calls.good > 0 {
		s.times = append(s.times, took)
	}
}

// goodPercent can be above 100, because a server also has a queue or a burst.
func (s *score) goodPercent() float64 { return 100 * float64(len(s.times)) / s.possible }

func (s *score) p99() float64 {
	if len(s.times) == 0 {
		return 0
	}
	slices.Sort(s.times)
	return s.times[len(s.times)*99/100]
}
