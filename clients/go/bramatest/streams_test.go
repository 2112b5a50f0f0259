package bramatest

import (
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	brama "brama.example/brama.git/clients/go"
)

var errCut = errors.New("the connection was cut")

// A script sends an item after each of its gaps, and then ends with err.
type script struct {
	ctx  context.Context
	gaps []time.Duration
	err  error
}

func (s *script) Recv() (int, error) {
	if err := s.ctx.Err(); err != nil {
		return 0, err
	} else if len(s.gaps) == 0 {
		return 0, s.err
	}
	gap := s.gaps[0]
	if s.gaps = s.gaps[1:]; pass(s.ctx, gap) != nil {
		return 0, s.ctx.Err()
	}
	return 1, nil
}

func (s *script) Read([]byte) (int, error) { return s.Recv() }

func (s script) RoundTrip(request *http.Request) (*http.Response, error) {
	s.ctx = request.Context()
	return &http.Response{StatusCode: 200, Body: io.NopCloser(&s)}, nil
}

// A reader reads a script through one of the guards, until use returns false.
type reader func(ctx context.Context, circuit *brama.Circuit, s script, use func() bool) error

func readIterator(ctx context.Context, circuit *brama.Circuit, s script, use func() bool) error {
	for _, err := range brama.Stream(ctx, circuit, func(ctx context.Context) iter.Seq2[int, error] {
		s.ctx = ctx
		return brama.Receive(&s, nil)
	}) {
		if err != nil || !use() {
			return err
		}
	}
	return nil
}

func drain(body io.Reader, use func() bool) error {
	for {
		if _, err := body.Read(make([]byte, 1)); err == io.EOF {
			return nil
		} else if err != nil || !use() {
			return err
		}
	}
}

func request(ctx context.Context, circuit *brama.Circuit, s script) (*http.Response, error) {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://127.0.0.1/", nil)
	return (&brama.Transport{Circuit: circuit, Base: s}).RoundTrip(request)
}

func readBody(ctx context.Context, circuit *brama.Circuit, s script, use func() bool) error {
	response, err := request(ctx, circuit, s)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return drain(response.Body, use)
}

func readInside(ctx context.Context, circuit *brama.Circuit, s script, use func() bool) error {
	_, err := brama.ExecuteStream(ctx, circuit, func(ctx context.Context, item func()) (int, error) {
		s.ctx = ctx
		return 0, drain(&s, func() bool { item(); return use() })
	})
	return err
}

func readManually(ctx context.Context, circuit *brama.Circuit, s script, use func() bool) error {
	call, err := circuit.Allow(ctx)
	if err == nil {
		s.ctx = call.Context()
		err = drain(&s, func() bool { call.Item(); return use() })
		call.Done(err)
	}
	return err
}

var readers = map[string]reader{"Stream": readIterator, "Transport": readBody, "ExecuteStream": readInside, "Allow": readManually}

func seconds(err error, gaps ...time.Duration) script {
	for index := range gaps {
		gaps[index] *= time.Second
	}
	return script{gaps: gaps, err: err}
}

func all() bool { return true }

func slowly() bool {
	time.Sleep(10 * time.Second)
	return true
}

func expectTotals(t *testing.T, circuit *brama.Circuit, expected brama.Totals) {
	t.Helper()
	if found, err := circuit.Status(context.Background()); err != nil || found.Totals != expected {
		t.Errorf("found %+v and %v, expected %+v", found.Totals, err, expected)
	}
}

func expectState(t *testing.T, circuit *brama.Circuit, expected brama.State) {
	t.Helper()
	if found := circuit.State(); found != expected {
		t.Errorf("found %v, expected %v", found, expected)
	}
}

// withEachGuard runs the test in fake time, with a new circuit for each guard.
func withEachGuard(t *testing.T, test func(*testing.T, *brama.Circuit, reader)) {
	for name, read := range readers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, NewClient(t).MustCircuit(brama.Settings{Name: "model"}), read) })
		})
	}
}

func TestFiveBrokenStreamsOpenTheCircuitDespiteTheirFirstItems(t *testing.T) {
	withEachGuard(t, func(t *testing.T, circuit *brama.Circuit, read reader) {
		for _, err := range []error{errCut, errCut, errCut, errCut, io.EOF, errCut, errCut, errCut, errCut, errCut} {
			expectState(t, circuit, brama.StateClosed)
			read(t.Context(), circuit, seconds(err, 1, 1), all)
		}
		if err := read(t.Context(), circuit, seconds(io.EOF), all); !errors.Is(err, brama.ErrOpenState) {
			t.Error(err)
		}
		expectTotals(t, circuit, brama.Totals{Successes: 1, Failures: 9, Rejected: 1})
	})
}

func TestAnOldStreamThatEndsWellHidesNoOutage(t *testing.T) {
	withEachGuard(t, func(t *testing.T, circuit *brama.Circuit, read reader) {
		go read(t.Context(), circuit, seconds(io.EOF, 1, 4), all)
		for range 5 {
			time.Sleep(2 * time.Second)
			read(t.Context(), circuit, seconds(errCut), all)
		}
		expectState(t, circuit, brama.StateOpen)
		expectTotals(t, circuit, brama.Totals{Successes: 1, Failures: 5})
	})
}

func TestAProbeSucceedsOnceItHasFlowedForLongerThanStreamsBreak(t *testing.T) {
	withEachGuard(t, func(t *testing.T, circuit *brama.Circuit, read reader) {
		for range 5 {
			read(t.Context(), circuit, seconds(errCut, 1, 3), all)
		}
		time.Sleep(time.Minute)
		read(t.Context(), circuit, seconds(errCut, 0, 4), all)
		expectState(t, circuit, brama.StateOpen)

		time.Sleep(time.Minute)
		expected := []brama.State{brama.StateHalfOpen, brama.StateHalfOpen, brama.StateClosed}
		read(t.Context(), circuit, seconds(io.EOF, 0, 7, 1), func() bool {
			expectState(t, circuit, expected[0])
			expected = expected[1:]
			return true
		})
		expectTotals(t, circuit, brama.Totals{Successes: 1, Failures: 6})
	})
}

func TestTimeoutsCountOnlyTheWaitsForTheDependency(t *testing.T) {
	const limit = 5 * time.Second
	each, whole := brama.Settings{StreamTimeout: limit}, brama.Settings{Timeout: limit}
	success, failure, ignored := brama.Totals{Successes: 1}, brama.Totals{Failures: 1}, brama.Totals{Ignored: 1}
	for title, c := range map[string]struct {
		guards   []string
		settings brama.Settings
		script   script
		use      func() bool
		err      error
		expected brama.Totals
	}{
		"no first item":          {[]string{"Stream", "Transport", "ExecuteStream"}, each, seconds(io.EOF, 6), all, brama.ErrStreamTimeout, failure},
		"no next item":           {[]string{"Stream", "Transport"}, each, seconds(io.EOF, 1, 6), slowly, brama.ErrStreamTimeout, failure},
		"unseen waits":           {[]string{"ExecuteStream", "Allow"}, each, seconds(io.EOF, 1, 6), all, nil, success},
		"long, with slow reader": {[]string{"Stream", "Transport", "ExecuteStream"}, each, seconds(io.EOF, 4, 4, 4), slowly, nil, success},
		"Timeout of a long loop": {[]string{"Stream"}, whole, seconds(io.EOF, 4, 4, 4), slowly, nil, success},
		"Timeout of a wait":      {[]string{"Stream"}, whole, seconds(io.EOF, 1, 6), all, brama.ErrStreamTimeout, failure},
		"Timeout of a hang":      {[]string{"Transport", "ExecuteStream", "Allow"}, whole, seconds(io.EOF, 1, 6), all, context.DeadlineExceeded, failure},
		"Timeout of the reader":  {[]string{"Transport"}, whole, seconds(io.EOF, 1, 0), slowly, context.DeadlineExceeded, ignored},
		"finished before it":     {[]string{"Transport", "ExecuteStream", "Allow"}, whole, seconds(io.EOF, 1), func() bool { return !slowly() }, nil, success},
		"stops early":            {[]string{"Stream", "Transport"}, each, seconds(errCut, 1, 1), func() bool { return false }, nil, success},
	} {
		for _, guard := range c.guards {
			t.Run(title+"/"+guard, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c.settings.Name = "model"
					circuit := NewClient(t).MustCircuit(c.settings)
					if err := readers[guard](t.Context(), circuit, c.script, c.use); err != c.err {
						t.Error(err)
					}
					time.Sleep(time.Hour)
					expectTotals(t, circuit, c.expected)
				})
			})
		}
	}
}

func TestAReaderThatLeavesOrPanicsIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		circuit := NewClient(t).MustCircuit(brama.Settings{Name: "model", DropLimit: time.Second})
		for _, read := range readers {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(5*time.Second, cancel)
			read(ctx, circuit, seconds(io.EOF, 1, 60), all)
		}
		defer func() {
			if recover() != "bang" {
				t.Error("the panic has not passed through")
			}
			expectTotals(t, circuit, brama.Totals{Ignored: 5})
		}()
		readIterator(t.Context(), circuit, seconds(io.EOF, 1), func() bool { panic("bang") })
	})
}

func TestAForgottenBodyIsASuccessAndEndsItsProbe(t *testing.T) {
	for reads := range 2 {
		synctest.Test(t, func(t *testing.T) {
			circuit := NewClient(t).MustCircuit(brama.Settings{Name: "model", Timeout: time.Second / 2, StreamTimeout: time.Second / 4})
			circuit.Open(t.Context(), "test", time.Second)
			time.Sleep(time.Second)
			response, _ := request(t.Context(), circuit, seconds(io.EOF, 0, 60))
			for range reads {
				response.Body.Read(make([]byte, 1))
			}
			time.Sleep(2 * time.Second)
			expectState(t, circuit, brama.StateClosed)
			expectTotals(t, circuit, brama.Totals{Successes: 1})
		})
	}
}

func TestForgottenBodiesStillSeparateFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		circuit := NewClient(t).MustCircuit(brama.Settings{Name: "model"})
		for range 10 {
			request(t.Context(), circuit, seconds(io.EOF, 0))
			circuit.Do(t.Context(), func(context.Context) error { return errCut })
		}
		expectTotals(t, circuit, brama.Totals{Successes: 10, Failures: 10})
	})
}
