# Takes earlier releases from the git history. A part of scripts/common.sh.

# Prints "VERSION COMMIT FORMAT" for each release, oldest first.
releases() {
  grep '^[0-9]' "$project/tests/released/releases.txt"
}

# The commit of the newest release.
last_release=$(releases | awk '{ commit = $2 } END { print commit }')

# `version_in < Cargo.toml`
version_in() {
  sed -n 's/^version = "\(.*\)"$/\1/p'
}

# `format_in < crates/core/src/feature_level.rs`: prints the newest format version.
format_in() {
  sed -n 's/^ *pub const [A-Z_]*: Self = Self(\([0-9]*\));$/\1/p' | sort -n | tail -n 1
}

# `has_commit NAME COMMIT`: without that history, it records NAME as skipped and returns 1.
has_commit() {
  git rev-parse --quiet --verify "$2^{commit}" &> /dev/null && return
  skip "$1" "this copy has no history up to $2 (git fetch --unshallow gets it)"
  return 1
}

# Builds the node with which the tests of an upgrade begin.
build_old_node() {
  if has_commit "faults upgrade" "$last_release"; then build_commit "$last_release" debug; fi
}

# `binary_of COMMIT BUILD`: prints where `build_commit` keeps that program.
binary_of() {
  echo "$cache/nodes/${1:0:7}-$2-$({
    git rev-parse --quiet --verify "$1^{commit}" || true
    rustc -vV
    sed -n '/^\[profile\./,$p' Cargo.toml
    env | grep -E '^(RUSTFLAGS|CARGO_PROFILE_)' | sort || true
    declare -f build_commit
  } 2>&1 | digest)/brama"
}

# `build_commit HASH BUILD`: builds the program of that commit once, and sets `commit_binary`.
# BUILD is `debug` or a profile. The profiles are those of this checkout, so only the code differs.
build_commit() {
  local kept=$target/released
  local source=$kept/$1/source flags=(--profile "${2/debug/dev}")
  commit_binary=$(binary_of "$1" "$2")
  [ ! -x "$commit_binary" ] || return 0
  echo "building ${1:0:7} ($2) ..."
  rm -rf "$source"
  mkdir -p "$source" "${commit_binary%/*}"
  # With the times of the commit, Cargo would take the build of another commit as current.
  git archive "$1" | tar -x --touch -C "$source" || return
  sed -i '/^\[profile\./,$d' "$source/Cargo.toml"
  sed -n '/^\[profile\./,$p' Cargo.toml >> "$source/Cargo.toml"
  if [ "$2" = debug ]; then
    # The selection of the current build, so that both use the same compiled dependencies.
    flags+=(--test start --no-default-features)
    # Only today's simulations need these optimized.
    flags+=(--config=profile.dev.package.brama-{control,core,fleet}.opt-level=0)
  fi
  # The wrapper gives the old crates other file names than the current ones, even with one version.
  (cd "$source" && CARGO_BUILD_BUILD_DIR=$target RUSTC_WORKSPACE_WRAPPER=/usr/bin/env \
    cargo build --workspace --bin brama "${flags[@]}" --locked --quiet --target-dir "$kept/target") || return
  rm -rf "$source"
  cp "$kept/target/$2/brama" "$commit_binary.$$" && mv "$commit_binary.$$" "$commit_binary"
}

# The functions below use the newest release, or the commit in RELEASE.

# `unpack_clients NAME FOLDER PATH..`: puts these paths of the release into an empty FOLDER.
# Without that history, it records NAME as skipped and returns 1.
unpack_clients() {
  has_commit "$1" "${RELEASE:-$last_release}" || return
  rm -rf "$2"
  mkdir -p "$2"
  git -C "$project" archive "${RELEASE:-$last_release}" "${@:3}" | tar -x -C "$2" || exit
}

# `exceptions LANGUAGE`: prints "TEST: REASON" for the tests of the release that need not pass.
exceptions() {
  cat "$project/tests/released/$last_release/exceptions/$1.txt" 2> /dev/null || true
}

# `equals_release PATHSPEC..`: whether these files are today as in the release. The version of Brama
# may differ, and so may the prose of a page: tests run only its examples.
equals_release() (
  cd "$project" || exit
  release=${RELEASE:-$last_release} fence='^ *```'
  changed=$(git diff --name-only --no-renames "$release" -- "$@" 2> /dev/null &&
    git ls-files --others --exclude-standard -- "$@") || exit
  [ -n "$changed" ] || exit 0
  old=$(git show "$release:Cargo.toml" | version_in) new=$(version_in < Cargo.toml)
  while IFS= read -r file; do
    [ -e "$file" ] && git cat-file -e "$release:$file" 2> /dev/null || exit
    tested=(sed -e "s/${old//./\\.}/$new/g")
    [[ $file != *.md ]] || tested+=(-e "/$fence/,/$fence/b" -e '/^#/!d')
    git show "$release:$file" | "${tested[@]}" | cmp -s - <("${tested[@]}" "$file") || exit
  done <<< "$changed"
)

# `remove_repeated_tests FOLDER TESTS HELPER..`: removes each test file from an unpacked release
# that equals today's, if all helpers do too. Call it only if today's tests run. TESTS is a pattern
# for paths, and files that match it are no helpers. Returns 1 if no test file is left.
remove_repeated_tests() {
  local file removed=0 left=0
  equals_release "${@:3}" ":!$2" || return 0
  while IFS= read -r file; do
    if equals_release "${file#"$1"/}"; then rm "$file" && ((++removed)); else ((++left)); fi
  done < <(find "$1" -path "$1/$2")
  echo "$removed test files of the release equal today's and run once, and $left differ"
  [ "$left" != 0 ] || [ "$removed" = 0 ]
}

# Writes the modules that crates/client/tests/released_tests.rs includes.
unpack_rust_tests() {
  local folder=$target/tmp/released-tests new=$target/tmp/released-tests.new tests=crates/client/tests/client name
  rm -rf "$new"
  if unpack_clients "released Rust tests" "$new" "$tests"; then
    rm -r "${new:?}/$tests"/{main.rs,*/}
    # They use today's helpers. So a file that equals one of today's modules has run already.
    sed -n 's/^mod \(.*\);/\1.rs/p' "$project/$tests/main.rs" | while read -r name; do
      if equals_release "$tests/$name"; then rm -f "$new/$tests/$name"; fi
    done
    for name in $(exceptions rust | sed 's/: .*//; s/,//g'); do
      if [[ $name == *.rs ]]; then
        rm -f "$new/$tests/$name"
      elif [ -e "$new/$tests/${name%%::*}.rs" ]; then
        sed -i -E "s/^ *(async )?fn ${name##*::}\(/#[cfg(any())] &/" "$new/$tests/${name%%::*}.rs"
      fi
    done
  fi
  mkdir -p "$new"
  find "$new" -name '*.rs' -printf '%f\n' | sort | sed "s|\(.*\)\.rs|#[path = \"$tests/&\"] mod \1;|" > "$new/modules"
  # New times of equal files would make Cargo compile them again.
  diff -rq "$new" "$folder" &> /dev/null || { rm -rf "$folder" && mv "$new" "$folder"; }
}
