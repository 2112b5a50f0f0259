# The Go of `check` and of the examples. For `source`, after scripts/common.sh.

go_target=$target/go
# The client has no dependencies, so Go downloads nothing.
export GOCACHE=$cache/go-build GOTOOLCHAIN=local GOPROXY=off GOWORK=off
# The race detector needs a C compiler, and the Go of conda-forge would look for its own.
export CC=${CC:-cc}

# Whether Go 1.27 or later is there. Installs it if it can, unless BRAMA_INSTALL is `no`.
have_go() {
  go env GOVERSION 2> /dev/null | grep -qE '^go1\.(2[7-9]|[3-9][0-9])' && return
  have_conda go-nocgo=1.27
}
