package main

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"time"
)

// The times of calls are log-normal with this sigma, which gives this p99.
const sigma, p99OfMean = 0.5, 2.8

// sendLoad makes Poisson requests, and returns when all have ended.
func (l *lane) sendLoad() {
	var requests sync.WaitGroup
	for worker := range l.workers {
		requests.Go(func() { l.work(l.replicas + worker%jobReplicas) })
	}
	random := rand.New(rand.NewPCG(l.seed, 0))
	for at := 0.0; at < l.options.length*l.stretch; {
		replica := random.IntN(l.replicas)
		takes := l.latency * math.Exp(random.NormFloat64()*sigma-sigma*sigma/2)
		rate, possible := l.rate, 1.0
		if at >= l.faultBegins() && at < l.faultEnds() {
			takes = takes*l.slowdown + l.added
			rate, possible = rate*l.spike, l.possibleShare(l.options.headroom)
		}
		l.sleepUntil(at)
		if at >= l.faultBegins() && takes < l.timeoutOf(replica) {
			l.score.expect(possible, l.now()-at)
		}
		requests.Go(func() { l.request(replica, takes) })
		at += random.ExpFloat64() / rate
	}
	requests.Wait()
}

// work is one worker of the batch job. The workers start within a second.
func (l *lane) work(replica int) {
	l.sleepUntil(l.faultBegins() + rand.Float64())
	for l.now() < l.faultEnds() {
		l.request(replica, l.latency)
	}
}

// request retries failures, but not rejections.
func (l *lane) request(replica int, takes float64) {
	began := l.now()
	var calls tally
	for attempt := 0; attempt <= l.retries && calls.wasted == attempt; attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), duration(l.timeoutOf(replica)))
		l.fleet[replica].guard(ctx, func() error {
			err := l.fleet[replica].route.call(ctx, takes)
			if err == nil {
				calls.good++
			} else if !errors.Is(err, errRejected) {
				calls.wasted++
			}
			return err
		})
		cancel()
		calls.rejected = attempt + 1 - calls.good - calls.wasted
		if calls.good == 0 {
			time.Sleep(duration(l.options.pause))
		}
	}
	second := math.Floor((began - l.faultBegins()) / l.stretch)
	l.score.add(int(second), calls, l.now()-began, l.isJob(replica))
}
