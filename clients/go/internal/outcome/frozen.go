package outcome

import (
	"context"
	"net"
	"net/url"
	"os"
	"reflect"
	"syscall"
)

// A frozenError is a copy of an error of net/http, whose text costs several times as much as a
// guarded call. Nothing can change it, and its Error runs no code of the program, so the reporter
// can make the text.
type frozenError struct {
	request url.Error
	network net.OpError
	system  os.SyscallError
}

// freeze also returns the innermost error. It returns nil for an error that has other parts.
func freeze(err error) (frozen *frozenError, leaf error) {
	request, ok := err.(*url.Error)
	if !ok || request == nil {
		return nil, nil
	}
	leaf = request.Err
	network, _ := leaf.(*net.OpError)
	if network != nil {
		leaf = network.Err
	}
	system, _ := leaf.(*os.SyscallError)
	if system != nil {
		leaf = system.Err
	}
	if !isConstant(leaf) || (network != nil && !(isTCP(network.Source) && isTCP(network.Addr))) {
		return nil, nil
	}
	frozen = &frozenError{request: *request}
	inner := &frozen.request.Err
	if network != nil {
		frozen.network, *inner = *network, &frozen.network
		inner = &frozen.network.Err
	}
	if system != nil {
		frozen.system, *inner = *system, &frozen.system
	}
	return frozen, leaf
}

func isConstant(err error) bool {
	_, isNumber := err.(syscall.Errno)
	return isNumber || reflect.TypeOf(err) == plainType || err == context.DeadlineExceeded || err == os.ErrDeadlineExceeded
}

// The package net forbids changes to the addresses of its connections.
func isTCP(address net.Addr) bool {
	_, ok := address.(*net.TCPAddr)
	return ok || address == nil
}
