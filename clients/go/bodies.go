package brama

import (
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// A body that nobody reads for this long ends its call as a success, because its caller may never
// close it. A reader that has begun gets longer, unless the circuit needs the call to recover.
const unreadLimit, idleLimit = time.Second, 30 * time.Second

// A download is the body of a response, as a stream whose items are the results of Read. It ends
// the call, unless the headers have done so.
type download struct {
	io.ReadCloser
	shared     *sharedCircuit
	receivedAt base.Instant

	mu   sync.Mutex
	call Call
	// idle is nil if the headers have ended the call.
	idle *time.Timer
	// How much of the limit for the first item the headers have taken.
	spent     time.Duration
	isReading bool
}

// expectBody reports whether the response has a body, and keeps the call's context alive for it.
func (c *Call) expectBody(response *http.Response) bool {
	hasBody := response.Body != nil && response.Body != http.NoBody && response.StatusCode != http.StatusSwitchingProtocols
	if c.limit != nil {
		c.limit.hasBody = hasBody
	}
	return hasBody
}

// followBody hands the call over to the body of the response. It follows expectBody.
func (c *Call) followBody(response *http.Response) {
	if !c.limit.stop() {
		c.Ignore() // The limit replaces this outcome with its timeout.
	}
	circuit := c.circuit
	if circuit == nil && c.limit == nil {
		return
	}
	d := &download{ReadCloser: response.Body, receivedAt: base.Now()}
	if c.limit != nil && c.limit.wait > 0 && !c.ticket.HasItem() {
		d.spent = d.receivedAt.Since(c.ticket.AdmittedAt)
	} else if circuit != nil && circuit.limits.wait > 0 && (c.limit == nil || c.limit.wait == 0) {
		c.limitBody(response.Body, circuit.limits.wait)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.call, c.circuit, response.Body = *c, nil, d; circuit != nil {
		circuit.gate.Pause(&d.call.ticket)
		d.shared, d.idle = circuit.shared, time.AfterFunc(unreadLimit, d.endIfIdle)
		d.shared.unread.Store(d)
	}
}

// endUnreadBefore precedes the failure of a call that was admitted at this time. Otherwise the
// successes of a caller that ignores bodies would count late, and its failures look consecutive.
func (s *sharedCircuit) endUnreadBefore(admittedAt base.Instant) {
	if d := s.unread.Load(); d != nil && d.receivedAt <= admittedAt {
		d.endIfIdle()
	}
}

func (d *download) Read(buffer []byte) (int, error) {
	d.mu.Lock()
	if d.isReading = true; d.call.circuit != nil {
		d.idle.Stop()
		d.shared.unread.CompareAndSwap(d, nil)
	}
	isLate := d.call.await(d.spent)
	d.mu.Unlock()
	count, err := d.ReadCloser.Read(buffer)
	err = d.call.limit.explain(err)

	d.mu.Lock()
	if d.isReading = false; count > 0 {
		d.spent = 0
	}
	if circuit := d.call.circuit; circuit != nil {
		// A body that is complete with its first read is an ordinary call.
		if count > 0 && err != io.EOF && err != ErrStreamTimeout {
			circuit.gate.Item(&d.call.ticket)
		}
		if d.call.ticket.AwaitsFlow() {
			d.idle.Reset(unreadLimit)
		} else {
			d.idle.Reset(idleLimit)
		}
	}
	call := d.takeIf(err != nil)
	if d.mu.Unlock(); err == io.EOF {
		call.Done(nil)
	} else {
		call.endAfterWait(err, isLate)
	}
	if err != nil {
		d.call.limit.release()
	}
	return count, err
}

func (d *download) Close() error {
	defer d.call.limit.release()
	d.mu.Lock()
	isUnanswered := d.isReading && !d.call.ticket.HasItem()
	call := d.takeIf(true)
	if d.mu.Unlock(); isUnanswered {
		call.Ignore()
	}
	call.Done(nil)
	return d.ReadCloser.Close()
}

func (d *download) endIfIdle() {
	d.mu.Lock()
	call := d.takeIf(!d.isReading)
	d.mu.Unlock()
	call.Done(nil)
}

// takeIf needs the lock, and returns the call to end, or an empty one. The caller ends it without
// the lock, because that runs the hooks of the program.
func (d *download) takeIf(ends bool) (call Call) {
	if circuit := d.call.circuit; ends && circuit != nil {
		if !d.call.ticket.HasItem() {
			circuit.gate.Await(&d.call.ticket, base.Now())
		}
		call, d.call.circuit = d.call, nil
		d.idle.Stop()
		d.shared.unread.CompareAndSwap(d, nil)
	}
	return call
}

// An upload is the body of a request. It notes an error of the caller's reader.
type upload struct {
	io.ReadCloser
	closed atomic.Bool
	failed *atomic.Bool
}

// http.NewRequest gives this type to a body in memory, which net/http sends with the head.
var memoryBody = reflect.TypeOf(io.NopCloser(strings.NewReader("")))

func canFail(request *http.Request) bool {
	body := request.Body
	return body != nil && body != http.NoBody && (request.GetBody == nil || reflect.TypeOf(body) != memoryBody)
}

// watchUpload changes the request, so that an error of its body sets failed.
func watchUpload(request *http.Request, failed *atomic.Bool) {
	request.Body = &upload{ReadCloser: request.Body, failed: failed}
	if getBody := request.GetBody; getBody != nil {
		request.GetBody = func() (io.ReadCloser, error) {
			body, err := getBody()
			if err != nil {
				return nil, err
			}
			return &upload{ReadCloser: body, failed: failed}, nil
		}
	}
}

func (u *upload) Read(buffer []byte) (int, error) {
	count, err := u.ReadCloser.Read(buffer)
	// After a failure of the connection, net/http closes the body, and that fails a read.
	if err != nil && err != io.EOF && !u.closed.Load() {
		u.failed.Store(true)
	}
	return count, err
}

func (u *upload) Close() error {
	u.closed.Store(true)
	return u.ReadCloser.Close()
}
