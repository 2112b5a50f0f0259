# The Go of `check` and of the examples. For `source`, from the project's folder.

go_target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/go
export PATH=$go_target/toolchain/bin:$PATH
# The client has no dependencies, so Go downloads nothing.
export GOCACHE=$go_target/cache GOTOOLCHAIN=local GOPROXY=off GOWORK=off
# The race detector needs a C compiler, and the Go of conda-forge would look for its own.
export CC=${CC:-cc}

# Whether Go 1.23 or later is there. Installs it if it can, unless BRAMA_INSTALL is `no`.
have_go() {
  go env GOVERSION 2> /dev/null | grep -qE '^go1\.(2[3-9]|[3-9][0-9])' && return
  local conda
  conda=$(command -v micromamba || command -v mamba || command -v conda) || return 1
  [ "${BRAMA_INSTALL:-}" != no ] || return 1
  echo "installing Go into $go_target/toolchain ..."
  "$conda" create --quiet --yes --prefix "$go_target/toolchain" --channel conda-forge go-nocgo=1.26.3 || exit
  hash -r
}
