package main

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	brama "brama.example/brama.git/clients/go"
)

// The times of calls are log-normal with this sigma, which gives this p99.
const sigma, p99OfMean = 0.5, 2.8

// sendLoad makes Poisson requests, and returns when all have ended.
func (l *lane) sendLoad() {
	var requests sync.WaitGroup
	for thread := range l.job.threads {
		requests.Go(func() { l.work(l.replicas + thread%l.job.processes) })
	}
	length := l.options.length * l.stretch
	if l.endsWithFault {
		length = min(length, l.faultEnds())
	}
	random := rand.New(rand.NewPCG(l.seed, 0))
	for at := 0.0; at < length; {
		replica := random.IntN(l.replicas)
		takes := l.latency * math.Exp(random.NormFloat64()*sigma-sigma*sigma/2)
		rate, possible := l.rate, 1.0
		if at >= l.faultBegins() && at < l.faultEnds() {
			takes = takes*l.slowdown + l.added
			rate, possible = rate*l.spike, l.possibleShare()
		}
		l.sleepUntil(at)
		if at >= l.faultBegins() && takes < l.timeoutOf(replica) {
			l.score.expect(possible, l.now()-at)
		}
		requests.Go(func() { _ = l.request(replica, takes) })
		at += random.ExpFloat64() / rate
	}
	requests.Wait()
}

// work is one thread of the job. The threads start within a second.
func (l *lane) work(replica int) {
	l.sleepUntil(l.faultBegins() + rand.Float64())
	for l.now() < l.faultEnds() {
		if wait := statedWait(l.request(replica, l.latency)); l.job.polite {
			// The request has paused already.
			l.sleepUntil(min(l.now()+wait.Seconds()-l.options.pause, l.faultEnds()))
		}
	}
}

// statedWait is the time to retry of a rejection. It is 0 for any other error.
func statedWait(err error) time.Duration {
	if rejected, ok := errors.AsType[*brama.RejectedError](err); ok {
		wait, _ := rejected.RetryAfter()
		return wait
	}
	rejected, _ := errors.AsType[sidecarRejection](err)
	return rejected.retryAfter
}

// request retries failures, but not rejections. It returns the error of the last attempt.
func (l *lane) request(replica int, takes float64) (last error) {
	began := l.now()
	var calls tally
	for attempt := 0; attempt <= l.retries && calls.wasted == attempt; attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), duration(l.timeoutOf(replica)))
		last = l.fleet[replica].guard(ctx, func() error {
			err := l.fleet[replica].route.call(ctx, takes)
			if err == nil {
				calls.good++
			} else if _, isRejected := errors.AsType[sidecarRejection](err); !isRejected {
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
	return last
}
