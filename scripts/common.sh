# What the scripts share. For `source`, from the project's folder.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
PATH=$PATH:/usr/sbin
# The commit of the newest release.
last_release=e740d7ee

# `debug_cargo COMMAND ARGUMENT..`: Cargo for the debug build that all scripts share.
#
# It selects the whole workspace, and callers select at least one test. With another selection,
# dependencies get other features and are compiled again. Clippy compiles our own crates, so that
# lints need no second pass over all code. Failpoints do nothing unless FAILPOINTS is set.
debug_cargo() {
  local wrapper=
  if clippy-driver --version > /dev/null 2>&1; then wrapper=clippy-driver; fi
  RUSTC_WORKSPACE_WRAPPER=$wrapper cargo "$1" --workspace --locked --features brama-cli/failpoints "${@:2}"
}

# `build_programs NAME..`: builds them in $target/debug, unless BRAMA_BUILT says that scripts/test
# has done so.
build_programs() {
  [ -n "${BRAMA_BUILT:-}" ] || debug_cargo build --test start "${@/#/--bin=}"
}

# `build_product_tests [PROGRAM..]`: builds the tests of the product's crates, and these programs.
build_product_tests() {
  record_tests product build --tests "${@/#/--bin=}"
}

# The tests of the fault suite, the simulation, the benchmarks, the generated code and the last
# release. `--tests` does not select them.
tool_tests=(--lib --bin={brama-faults,brama-bench} --test={faults,generated,outages,released_tests,simulation})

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

# `build_commit HASH BUILD`: builds the program of that commit once, and sets `commit_binary`.
# BUILD is `debug` or a profile. The profiles are those of this checkout, so only the code differs.
build_commit() {
  local kept=$target/released
  local source=$kept/$1/source flags=(--profile "${2/debug/dev}")
  commit_binary=$kept/$1/$2/brama
  [ ! -x "$commit_binary" ] || return 0
  echo "building ${1:0:7} ($2) ..."
  rm -rf "$source"
  mkdir -p "$source" "$kept/$1/$2"
  # With the times of the commit, Cargo would take the build of another commit as current.
  git archive "$1" | tar -x --touch -C "$source" || return
  sed -i '/^\[profile\./,$d' "$source/Cargo.toml"
  sed -n '/^\[profile\./,$p' Cargo.toml >> "$source/Cargo.toml"
  # The selection of the current build, so that both use the same compiled dependencies.
  if [ "$2" = debug ] && [ -e "$source/crates/demo/tests/start.rs" ]; then flags+=(--test start); fi
  # The wrapper gives the old crates other file names than the current ones, even with one version.
  (cd "$source" && CARGO_BUILD_BUILD_DIR=$target RUSTC_WORKSPACE_WRAPPER=/usr/bin/env \
    cargo build --workspace --bin brama "${flags[@]}" --locked --quiet --target-dir "$kept/target") || return
  rm -rf "$source"
  mv "$kept/target/$2/brama" "$commit_binary"
}

# `skip NAME REASON`: records a test that does not run. scripts/test lists these at its end.
skip() {
  echo "SKIPPED: $1: $2"
  printf '%s\t%s\n' "$1" "$2" >> "${BRAMA_SKIPPED:-/dev/null}"
}

is_installed() {
  case $1 in
    etcd-server) command -v etcd ;;
    iproute2) command -v ip ;;
    nftables) command -v nft ;;
    nodejs) command -v node ;;
    python3-venv) python3 -c 'import venv, ensurepip' ;;
    *) command -v "$1" ;;
  esac > /dev/null 2>&1
}

# `have PACKAGE..`: whether the programs of these Debian packages are there. Root installs missing
# ones, unless BRAMA_INSTALL is `no`.
have() {
  local package
  for package in "$@"; do
    is_installed "$package" && continue
    [ "${BRAMA_INSTALL:-}" != no ] && [ "$(id -u)" = 0 ] && is_installed apt-get || return 1
    echo "installing $package (apt-get install) ..."
    # The two lanes of scripts/test install at the same time, and apt-get does not wait.
    flock /var/lib/apt apt-get update -qq > /dev/null || return 1
    DEBIAN_FRONTEND=noninteractive flock /var/lib/apt apt-get install -y -qq "$package" > /dev/null || return 1
  done
}

# `need PACKAGE..`: like `have`, but ends the script as skipped if one is missing.
need() {
  have "$@" && return
  skip "$0" "it needs programs (Debian: apt-get install $*)"
  exit 0
}

# `python_environment FOLDER REQUIREMENTS`: installs packages from PyPI into FOLDER, once.
python_environment() {
  need python3-venv
  cmp -s "$2" "$1/installed" && return
  echo "installing $2 into $1 ..."
  python3 -m venv --clear "$1"
  "$1/bin/pip" install --quiet --disable-pip-version-check -r "$2"
  cp "$2" "$1/installed"
}

# `unpack_clients NAME FOLDER PATH..`: puts these paths of the newest release into an empty FOLDER.
# RELEASE names another commit. Without that history, it records NAME as skipped and returns 1.
unpack_clients() {
  local release=${RELEASE:-$last_release}
  if ! git rev-parse --quiet --verify "$release^{commit}" &> /dev/null; then
    skip "$1" "this copy has no history up to $release (git fetch --unshallow gets it)"
    return 1
  fi
  rm -rf "$2"
  mkdir -p "$2"
  git -C "$(git rev-parse --show-toplevel)" archive "$release" "${@:3}" | tar -x -C "$2" || exit
}

# Exports TMPDIR as a new folder, which the caller removes. It is in memory if 2 GiB are free there:
# on a disk, a compiler can delay the `fsync` of a node for longer than an election timeout.
new_tmpdir() {
  local parent=${TMPDIR:-/tmp}
  if [ -w /dev/shm ] && (($(df -k --output=avail /dev/shm | tail -n 1) >= 2 << 20)); then parent=/dev/shm; fi
  TMPDIR=$(mktemp -d "$parent/brama.XXXXXX")
  export TMPDIR
}
