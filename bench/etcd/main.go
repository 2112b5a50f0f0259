// Command etcd is the unchanged server of etcd, in the version that go.mod names. scripts/bench
// builds it, because distributions have older and slower versions.
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	etcdmain.Main(os.Args)
}
