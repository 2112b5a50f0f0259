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
  local source=$kept/$1/source flags=(--profile "${2/debug/test}")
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
    # The versions and the selection of the current build, so that both use the same compiled
    # dependencies. Cargo adapts the lock file to the old members.
    cp Cargo.lock "$source"
    flags+=(--test start --no-default-features)
    # Few tests run this node, so optimizing our own crates would take longer than it saves.
    flags+=(--config=profile.test.package.brama-{control,core,fleet,history,node,proto,raft}.opt-level=0)
  else
    flags+=(--locked)
  fi
  # The wrapper gives the old crates other file names than the current ones, even with one version.
  (cd "$source" && CARGO_BUILD_BUILD_DIR=$target RUSTC_WORKSPACE_WRAPPER=/usr/bin/env \
    cargo_with_huge_pages build --workspace --bin brama "${flags[@]}" --quiet \
    --target-dir "$kept/target") || return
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

# `released_readme LANGUAGE`: exports README_FOLDER, where a client's tests then find the READMEs of
# the release. Returns 1 if there is nothing to test: they have today's examples, or no history.
released_readme() {
  local readmes="clients/$1/*README.md" folder=$target/tmp/released-readme-$1
  if equals_release "$readmes"; then
    echo "the README of the release has today's examples"
    return 1
  fi
  unpack_clients "clients/$1/check released-readme" "$folder" "$readmes" || return
  export README_FOLDER=$folder/clients/$1
}
