# What the scripts share. For `source`, from the project's folder.
#
# scripts/demo runs only the top level and `build_programs`, which use no GNU extensions.

project=$(pwd -P)
target=${CARGO_TARGET_DIR:-target}
[[ $target == /* ]] || target=$project/$target
# What all clones share: tools, the nodes of releases, and the results of steps.
cache=${XDG_CACHE_HOME:-${HOME:-$target}/.cache}/brama
PATH=$PATH:/usr/sbin
# The tests start Python a thousand times, so each module is compiled once, outside the source tree.
export PYTHONPYCACHEPREFIX=$target/bytecode
unset PYTHONDONTWRITEBYTECODE
source scripts/install.sh
source scripts/releases.sh

# `usage SCRIPT`: prints the comment at its head.
usage() {
  sed -n '1d; /^#/!q; s/^# \{0,1\}//p' "$1"
}

# `refuse MESSAGE`: ends the script for a wrong use.
refuse() {
  echo "error: $*" >&2
  exit 2
}

# Prints a hash of its input, for the name of a file.
digest() {
  sha256sum | cut -c 1-24
}

# `cargo_with_huge_pages ARGUMENT..`: huge pages make rustc faster, above all in a virtual machine.
# The variable is not exported, because it would also change Redis, a peer in the benchmarks.
cargo_with_huge_pages() {
  MALLOC_CONF=thp:always,metadata_thp:always cargo "$@"
}

# `debug_cargo COMMAND ARGUMENT..`: Cargo for the debug build that all scripts share.
#
# It selects the whole workspace, and callers select at least one test. With another selection,
# dependencies get other features and are compiled again. Failpoints do nothing unless FAILPOINTS is
# set. It leaves out jemalloc. The other default features stay on, because other members need them.
debug_cargo() {
  local wrapper='' profile=${BRAMA_PROFILE:-test}
  [ "$profile" != test ] || { mkdir -p "$target" && : > "$target/test-profile"; }
  if clippy-driver --version > /dev/null 2>&1; then wrapper=$project/scripts/rustc; fi
  RUSTC_WORKSPACE_WRAPPER=$wrapper cargo_with_huge_pages "$1" --profile "$profile" --workspace --locked \
    --no-default-features --features brama-cli/failpoints "${@:2}"
}

# Selects the profile `dev`, which builds sooner and runs slower than `test`. Once a checkout has a
# build with `test`, it keeps that profile, so that no edit is compiled twice.
prefer_quick_build() {
  [ -e "$target/test-profile" ] || export BRAMA_PROFILE=${BRAMA_PROFILE:-dev}
}

# `build_programs NAME..`: builds them in $target/debug, unless BRAMA_BUILT says that scripts/test
# has done so.
build_programs() {
  [ -n "${BRAMA_BUILT:-}" ] || compile_programs "$@"
}

compile_programs() {
  debug_cargo build --test start "${@/#/--bin=}"
}

# `build_product_tests [PROGRAM..]`: builds the tests of the product's crates, and these programs.
build_product_tests() {
  record_tests product build --tests "${@/#/--bin=}"
}

# The tests of the fault suite, the simulation, the benchmarks and the generated code. `--tests`
# does not select them.
tool_tests=(--lib --bin={brama-faults,brama-bench} --test={faults,generated,outages,simulation})

build_tool_tests() {
  record_tests tools test --no-run "${tool_tests[@]}"
}

# `record_tests NAME COMMAND ARGUMENT..`: `debug_cargo`, which records test programs for run-tests.
record_tests() {
  mkdir -p "$target"
  debug_cargo "${@:2}" --message-format=json-render-diagnostics > "$target/tests-$1.json"
}

# Exports BRAMA_BIN. If it is not set, it becomes the debug build.
need_brama() {
  [ -n "${BRAMA_BIN:-}" ] || build_programs brama
  export BRAMA_BIN=${BRAMA_BIN:-$target/debug/brama}
}

# `skip NAME REASON`: records a test that does not run. scripts/test lists these at its end.
skip() {
  echo "SKIPPED: $1: $2"
  printf '%s\t%s\n' "$1" "$2" >> "${BRAMA_SKIPPED:-/dev/null}"
}

# Exports TMPDIR as a new folder, which the caller removes. It is in memory if 2 GiB are free there:
# on a disk, a compiler can delay the `fsync` of a node for longer than an election timeout.
new_tmpdir() {
  local parent=${TMPDIR:-/tmp}
  # Some tests run programs in this folder, which `noexec` forbids.
  if [ -w /dev/shm ] && ! grep -qs ' /dev/shm .*noexec' /proc/mounts &&
    (($(df -k --output=avail /dev/shm | tail -n 1) >= 2 << 20)); then
    parent=/dev/shm
  fi
  TMPDIR=$(mktemp -d "$parent/brama.XXXXXX")
  export TMPDIR
}
