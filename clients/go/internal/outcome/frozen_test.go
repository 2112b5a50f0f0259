package outcome

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestAFrozenErrorSaysWhatTheErrorSaid(t *testing.T) {
	bank := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 443}
	for _, inner := range []error{
		errBoom, context.Canceled, context.DeadlineExceeded, errors.New("unsupported protocol scheme \"\""),
		&net.OpError{Op: "read", Net: "tcp", Source: bank, Addr: bank, Err: os.ErrDeadlineExceeded},
		&net.OpError{Op: "dial", Net: "tcp", Addr: bank, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)},
		os.NewSyscallError("connect", syscall.ETIMEDOUT),
	} {
		err := &url.Error{Op: "Get", URL: "https://bank", Err: inner}
		expected := findings{text: err.Error()}
		expected.visit(err)
		found := inspect(err)
		err.URL = "changed"
		if network, ok := errors.AsType[*net.OpError](inner); ok {
			network.Op = "changed"
		}
		found.text, found.frozen, found.inspected = found.frozen.request.Error(), nil, expected.inspected
		equal(t, found, expected)
	}
}

func TestAStatusOfGRPCIsFoundBehindWrappers(t *testing.T) {
	unavailable := errors.New("rpc error: code = Unavailable desc = down")
	equal(t, inspect(fmt.Errorf("%s: %w", strings.Repeat("a", 5000), unavailable)).grpcClass, "UNAVAILABLE")
	equal(t, inspect(fmt.Errorf("hidden: %v", unavailable)).grpcClass, "UNAVAILABLE")
}
