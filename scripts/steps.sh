# Runs the steps of scripts/test, and lists durations, failures and skips at the end. For `source`,
# after scripts/common.sh and without `set -e`: a step runs although an earlier one failed.

new_tmpdir
export BRAMA_SKIPPED=$TMPDIR/skipped
touch "$BRAMA_SKIPPED" "$TMPDIR"/{steps,failed}

clean_up() {
  local code=$? job
  for job in $(jobs -rp); do kill -- "-$job"; done
  if [ "$code" = 1 ]; then echo "what the tests left is in $TMPDIR"; else rm -rf --one-file-system "$TMPDIR"; fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# `step NAME COMMAND..`: if it fails, the summary has the commands that COMMAND has written to the
# file $BRAMA_FAILED, or else COMMAND itself.
step() {
  local began=$SECONDS code result=ok used
  local -x BRAMA_FAILED
  used=$(mktemp) BRAMA_FAILED=$(mktemp)
  printf '\n== %s\n' "$1"
  (
    trap 'count_processor_time; echo "$processor_seconds" > "$used"' EXIT
    (set -e; "${@:2}")
  )
  code=$?
  if [ "$code" != 0 ]; then
    result=FAILED
    [ -s "$BRAMA_FAILED" ] || command_line "${@:2}" > "$BRAMA_FAILED"
    cat "$BRAMA_FAILED" >> "$TMPDIR/failed"
  fi
  printf '%-6s %5d s  processor %6s s  %s\n' "$result" $((SECONDS - began)) "$(< "$used")" "$1" >> "$TMPDIR/steps"
  return "$code"
}

# Sets `processor_seconds`: the processor time of all children of this shell that have ended.
count_processor_time() {
  local file
  file=$(mktemp)
  times > "$file"
  processor_seconds=$(LC_ALL=C awk -F '[ms ]' 'END { printf "%.1f", ($1 + $4) * 60 + $2 + $5 }' "$file")
  rm "$file"
}

# `command_line COMMAND..`: prints it as a user can type it. It may be a function of common.sh.
command_line() {
  local line
  printf -v line ' %q' "$@"
  if [ "$(type -t "$1")" = function ]; then echo "bash -c '. scripts/common.sh;$line'"; else echo "${line# }"; fi
}

# `after NAME`: waits for the end of a step that runs in the background.
after() {
  until grep -q " s  $1\$" "$TMPDIR/steps"; do sleep 1; done
}

# `in_background COMMAND..`: await_background prints its output.
in_background() {
  set -m # its own process group, which ends with this script
  "$@" < /dev/null &> "$(mktemp "$TMPDIR/background.XXXXXX")" &
  set +m
}

# `with_low_priority COMMAND..`, for the background: it gets the processor time that others leave.
with_low_priority() {
  renice -n 19 -p "$BASHPID" > /dev/null
  "$@"
}

# Waits for the steps in the background, and prints their output.
await_background() {
  local log
  wait
  for log in "$TMPDIR"/background.*; do
    if [ -e "$log" ]; then cat "$log" && rm "$log"; fi
  done
}

only_expected_skips() {
  echo "CI=true scripts/test ${size:-}" > "$BRAMA_FAILED"
  ! grep -vE -f <(grep '^[^#]' .ci/expected-skips) "$BRAMA_SKIPPED"
}

# Prints the summary, and ends the script: with 1 if a step failed.
finish() {
  await_background
  sort -u -o "$BRAMA_SKIPPED" "$BRAMA_SKIPPED"
  if [ -n "${CI:-}" ]; then step "no skips but .ci/expected-skips" only_expected_skips; fi
  printf '\n== summary\n'
  cat "$TMPDIR/steps"
  sed 's/^/skipped: /; s/\t/: /' "$BRAMA_SKIPPED"
  if [ -s "$TMPDIR/failed" ]; then
    echo "these commands repeat the failures:"
    sed 's/^/  /' "$TMPDIR/failed"
  fi
  local failed
  failed=$(grep -c ^FAILED "$TMPDIR/steps")
  echo "$failed failed steps, $(wc -l < "$BRAMA_SKIPPED") skipped tests, $((SECONDS / 60)) min $((SECONDS % 60)) s"
  exit $((failed > 0))
}
