package brama

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
)

func TestALabelKeepsAMistakeButAFailureOutweighsIt(t *testing.T) {
	address := unreachableConfig(t).Endpoints[0]
	request, err := http.NewRequest(http.MethodGet, "http://"+address, nil)
	must(t, err)
	request.Header.Set("Name", "a\nb")
	_, mistake := http.DefaultClient.Do(request)
	_, refused := net.Dial("tcp", address)
	counted := func(first, second error) Totals {
		circuit := standalone(t, Settings{})
		circuit.Do(background, func(context.Context) error { return fmt.Errorf("%w: %w", first, second) })
		return status(t, circuit).Totals
	}
	for _, label := range []error{errors.New("no payment"), fmt.Errorf("no payment: %w", errBoom), anError{}} {
		equal(t, counted(label, mistake), Totals{Ignored: 1})
		equal(t, counted(mistake, label), Totals{Ignored: 1})
		equal(t, counted(label, errBoom), Totals{Failures: 1})
	}
	for _, other := range []error{
		refused, io.ErrUnexpectedEOF, context.DeadlineExceeded, &StatusError{503}, connectError{}, errors.New("redis: connection pool timeout"),
	} {
		equal(t, counted(other, mistake), Totals{Failures: 1})
		equal(t, counted(mistake, other), Totals{Failures: 1})
	}
}
