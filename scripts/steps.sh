# Runs the steps of scripts/test, and lists durations, failures and skips at the end. For `source`,
# after scripts/common.sh and without `set -e`: a step runs although an earlier one failed.

new_tmpdir
export BRAMA_SKIPPED=$TMPDIR/skipped BRAMA_FAILED=$TMPDIR/failed
touch "$BRAMA_SKIPPED" "$BRAMA_FAILED"

clean_up() {
  local code=$? job
  for job in $(jobs -rp); do kill -- "-$job"; done
  if [ "$code" = 1 ]; then echo "what the tests left is in $TMPDIR"; else rm -rf --one-file-system "$TMPDIR"; fi
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# `step NAME COMMAND..`
step() {
  local began=$SECONDS code result=ok used
  used=$(mktemp)
  printf '\n== %s\n' "$1"
  (
    trap 'count_processor_time; echo "$processor_seconds" > "$used"' EXIT
    (set -e; "${@:2}")
  )
  code=$?
  if [ "$code" != 0 ]; then result=FAILED; fi
  printf '%-6s %5d s  processor %6s s  %s\n' "$result" $((SECONDS - began)) "$(< "$used")" "$1" >> "$TMPDIR/steps"
  return "$code"
}

# `in_background COMMAND..`: await_background prints its output.
in_background() {
  set -m # its own process group, which ends with this script
  "$@" < /dev/null &> "$(mktemp "$TMPDIR/background.XXXXXX")" &
  set +m
}

# `alongside NAME COMMAND..`: a step in the background, for what needs little processor time.
alongside() { in_background step "$@"; }

# `meanwhile NAME COMMAND..`: a step in the background, which only gets idle processor time. It
# delays no other test, and may stand still for minutes: nothing in it may have a deadline.
meanwhile() { in_background idle_step "$@"; }

idle_step() {
  chrt --idle --pid 0 "$BASHPID" 2> /dev/null || renice -n 19 -p "$BASHPID" > /dev/null
  export BRAMA_TEST_TIMEOUT=1h
  step "$@"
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
  sed 's/^/failed: /' "$BRAMA_FAILED"
  local failed
  failed=$(grep -c ^FAILED "$TMPDIR/steps")
  echo "$failed failed steps, $(wc -l < "$BRAMA_SKIPPED") skipped tests, $((SECONDS / 60)) min $((SECONDS % 60)) s"
  exit $((failed > 0))
}
