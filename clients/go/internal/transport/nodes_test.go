package transport

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"brama.example/brama.git/clients/go/internal/base"
)

// resolveTo answers each DNS query for IPv4 with the addresses 127.0.0.N.
func resolveTo(t *testing.T, hosts *atomic.Pointer[[]byte]) {
	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			var size uint16
			binary.Read(far, binary.BigEndian, &size)
			query := make([]byte, size)
			if _, err := io.ReadFull(far, query); err != nil || size < 17 {
				return
			}
			end := 12 + slices.Index(query[12:], 0) + 5
			answer := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[12:end]...)
			for _, host := range *hosts.Load() {
				if isIPv4 := query[end-3] == 1; isIPv4 {
					answer[7]++
					answer = append(answer, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, host)
				}
			}
			far.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...))
		}()
		return near, nil
	}}
}

func TestARoundReachesEachCurrentAddressOfAName(t *testing.T) {
	var hosts atomic.Pointer[[]byte]
	resolveTo(t, &hosts)
	// A route alone connects to nothing.
	network := NewHTTP(HTTPOptions{
		Nodes: NewNodes([]Endpoint{{Host: "brama.test.", Address: "brama.test.:1"}, {Host: "127.0.0.9", Address: "127.0.0.9:2"}}),
		Log:   base.NewLog(silent, func(err error) error { return err }, nil),
	})
	route := NewRouter(network, func() time.Duration { return 0 }).ForRequest()
	reaches := func(expected ...string) func() bool {
		return func() bool {
			var round []string
			for range expected {
				round = append(round, route.Node(background).socket)
				route.Next(background, NoQuorum(route.Current))
			}
			slices.Sort(round)
			return slices.Equal(round, expected)
		}
	}
	hosts.Store(&[]byte{1, 2, 3})
	eventually(t, "all addresses", reaches("127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1", "127.0.0.9:2"))
	hosts.Store(&[]byte{4})
	eventually(t, "the new address", reaches("127.0.0.4:1", "127.0.0.9:2"))
}
