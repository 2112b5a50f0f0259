package brama

import (
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// After this time, a response is a success as soon as its caller does not wait for the body. So a
// stream, a long download and a body that nobody closes do not keep their calls running.
const bodyWaitLimit = time.Second

// A download is the body of a response. It ends the call, unless the head has done so.
type download struct {
	io.ReadCloser
	// cancel ends the context of Settings.Timeout, which also limits the body.
	cancel func()

	mu            sync.Mutex
	call          Call
	timer         *time.Timer
	reading, late bool
}

// newDownload takes the call over.
func newDownload(body io.ReadCloser, call *Call, cancel func()) *download {
	d := &download{ReadCloser: body, cancel: cancel, call: *call}
	if call.circuit != nil {
		// Only the time until the head can make a call slow.
		call.circuit.gate.StopTiming(&call.ticket)
		d.mu.Lock()
		defer d.mu.Unlock()
		call.circuit, d.timer = nil, time.AfterFunc(bodyWaitLimit, func() {
			d.endIf(nil, func() bool {
				d.late = true
				return !d.reading
			})
		})
	}
	return d
}

func (d *download) Read(buffer []byte) (int, error) {
	d.mu.Lock()
	d.reading = true
	d.mu.Unlock()
	count, err := d.ReadCloser.Read(buffer)
	cause := err
	if err == io.EOF {
		cause = nil
	}
	d.endIf(cause, func() bool {
		if d.reading = false; count > 0 && d.call.circuit != nil {
			d.call.circuit.gate.NoteDelivery(&d.call.ticket)
		}
		return err != nil || d.late
	})
	if err != nil {
		d.cancel()
	}
	return count, err
}

func (d *download) Close() error {
	defer d.cancel()
	d.endIf(nil, func() bool { return true })
	return d.ReadCloser.Close()
}

// endIf runs ends with the lock held. The hooks of the program run without it.
func (d *download) endIf(err error, ends func() bool) {
	var call Call
	d.mu.Lock()
	if ends() && d.call.circuit != nil {
		call, d.call = d.call, Call{}
		d.timer.Stop()
	}
	d.mu.Unlock()
	call.Done(err)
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
