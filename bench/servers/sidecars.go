package main

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"syscall"
)

// A sidecar times out at this share of its caller's timeout, so that it sees the timeouts.
const sidecarTimeoutShare = 0.975

// Sidecars are the proxies of one lane. Each replica sends its calls to its own.
type sidecars struct {
	// start returns when all sidecars of the lane take calls.
	start func(l *lane) error
	// rejects tells whether the sidecar has given this response without calling the server.
	rejects func(response *http.Response) bool
	// A program that the benchmark does not install. Empty if it needs none.
	program string
}

var bramaProxies = &sidecars{
	start:   startProxies,
	rejects: func(response *http.Response) bool { return response.Header.Get("Brama-Rejected") != "" },
}

// sidecarAddress has the port of the server, and a loopback address for each replica from
// 127.1.0.1 on. So a larger fleet needs no more ports.
func (l *lane) sidecarAddress(replica int) netip.AddrPort {
	number := replica + 1
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 1, byte(number >> 8), byte(number)}), uint16(l.port))
}

func (l *lane) sidecarTimeout(replica int) float64 {
	return sidecarTimeoutShare * l.timeoutOf(replica)
}

// useSidecars starts them, and lets each replica call its own.
func (l *lane) useSidecars() error {
	for replica := range l.fleetSize() {
		// Otherwise the load could go to a program of someone else.
		if err := awaitFree(l.sidecarAddress(replica).String()); err != nil {
			return fmt.Errorf("start a sidecar (-port chooses other ports): %w", err)
		}
		route := newWebServer(l.sidecarAddress(replica).String())
		route.rejects = l.kind.sidecars.rejects
		l.cleanups = append(l.cleanups, route.close)
		l.fleet = append(l.fleet, member{noGuard(l), route})
	}
	return l.kind.sidecars.start(l)
}

// startSidecar starts a process that ends with the lane. Its early end fails the lane.
func (l *lane) startSidecar(name string, command *exec.Cmd) (*process, error) {
	child, err := l.children.start(name, command, nil, syscall.SIGTERM)
	if err == nil {
		l.cleanups, l.sidecars = append(l.cleanups, child.stop), append(l.sidecars, child)
	}
	return child, err
}

// startProxies runs `brama proxy` for each replica.
func startProxies(l *lane) error {
	for replica := range l.fleetSize() {
		listen := l.sidecarAddress(replica).String()
		command := exec.Command(l.cluster.program, "proxy", l.circuitName(),
			"--listen", listen, "--upstream", "http://"+address(l.port),
			"--timeout", fmt.Sprintf("%dms", duration(l.sidecarTimeout(replica)).Milliseconds()))
		command.Env = l.cluster.variablesFor(l.serviceOf(replica))
		proxy, err := l.startSidecar("the proxy on "+listen, command)
		if err != nil {
			return err
		}
		if err := proxy.await(func() error { return tryConnection(listen) }); err != nil {
			return err
		}
	}
	return nil
}

func tryConnection(address string) error {
	connection, err := net.DialTimeout("tcp", address, trialTimeout)
	if err != nil {
		return err
	}
	return connection.Close()
}
