# Declares, runs and reports the steps of scripts/test. For `source`, after scripts/common.sh and
# without `set -e`: a step runs although an earlier one has failed.

source scripts/queue.sh
source scripts/results.sh

steps=()
declare -A step_suite step_cpu step_command step_needs step_locks step_ignores planned

# `[OPTION=WORDS..] step SUITE CPU NAME COMMAND..`: declares a step. SUITE is `standard`,
# `extended`, `long`, or `build` for a step that runs only if another needs it. CPU is the step's
# demand, which scripts/queue.sh explains. Steps that are declared earlier start first.
#
#   needs    the builds that must pass first. They are declared earlier
#   locks    what it cannot share, such as a folder. Steps with the same lock do not overlap
#   ignores  paths that cannot change the result. Only a step with this option is ever reused
step() {
  local word line=
  for word in "${@:4}"; do
    if [[ $word =~ ^[[:alnum:]_./=-]+$ ]]; then line+="$word "; else line+="${word@Q} "; fi
  done
  steps+=("$3")
  step_suite[$3]=$1 step_cpu[$3]=$2 step_command[$3]=${line% }
  step_needs[$3]=${needs:-} step_locks[$3]=${locks:-}
  if [ -n "${ignores+set}" ]; then step_ignores[$3]=$ignores; fi
}

# `begin LOG`: starts a run, which writes all output of its steps to that file.
begin() {
  log=$1
  new_tmpdir
  # Each step has the files NAME.output, .skipped, .repeat and .result here.
  state=$TMPDIR/steps
  mkdir -p "$state" "$(dirname "$log")"
  : > "$log"
  trap clean_up EXIT
  trap 'exit 130' HUP INT TERM
  note_inputs "$state"
  say "all output goes to ${log#"$PWD"/}"
}

# `plan reuse|fresh NAME..`: chooses these steps and their builds.
plan() {
  local name passed_at
  for name in "${@:2}"; do
    if [ "$1" = reuse ] && passed_at=$(earlier_pass "$name"); then
      report "$name" reused "passed with the same inputs at $passed_at"
    else
      plan_with_needs "$name"
    fi
  done
}

plan_with_needs() {
  local need
  planned[$1]=yes
  for need in ${step_needs[$1]}; do plan_with_needs "$need"; done
}

# Prints the summary, and ends the script: with 1 if a step has failed.
finish() {
  local skips repeats cpu failed
  skips=$(cat "$state"/*.skipped 2> /dev/null | sort -u)
  if [ -n "$skips" ]; then
    say "$(sed 's/^/skipped: /; s/\t/: /' <<< "$skips")"
    if [ -n "${CI:-}" ] && grep -qvE -f <(grep '^[^#]' .ci/expected-skips) <<< "$skips"; then
      report skips FAILED "CI accepts only the skips in .ci/expected-skips"
    fi
  fi
  repeats=$(sed 's/^/  /' "$state"/*.repeat 2> /dev/null)
  [ -z "$repeats" ] || say "these commands repeat the failures:" "$repeats"
  cpu=$(tail -qn 1 "$state"/*.time 2> /dev/null | awk '{ sum += $2 + $3 } END { printf "%d", sum }')
  say "$((SECONDS / 60)) min $((SECONDS % 60)) s, CPU $cpu s, $(count reused) results reused"
  # On a full disk, a result can be empty.
  failed=$(grep -LxE 'ok|reused|skipped' "$state"/*.result | wc -l)
  say "steps: $(count 'ok|reused') passed, $failed failed, $(count skipped) skipped"
  exit $((failed > 0))
}

# The command can write commands that repeat its failures to the file $BRAMA_FAILED.
run_step() {
  local name=$1 other is_whole=yes code result=ok times
  local -x BRAMA_SKIPPED=$state/$name.skipped BRAMA_FAILED=$state/$name.repeat
  for other in ${step_needs[$name]}; do
    case $(< "$state/$other.result") in
      ok) ;;
      skipped) is_whole=no ;;
      *) report "$name" blocked "it needs $other"; return ;;
    esac
  done

  forget_pass "$name"
  local TIMEFORMAT='%1R %1U %1S'
  { time { (set -e; eval "${step_command[$name]}") &> "$state/$name.output"; }; } 2> "$state/$name.time"
  code=$?
  exit_if_orphaned
  keep_output "$name"
  if [ "$code" != 0 ]; then
    result=FAILED
    echo "scripts/test $name" >> "$BRAMA_FAILED"
    clear_progress
    echo "== $name"
    grep -avE '^(test .* \.\.\. ok|ok  |\s*✔ |\s+(Compiling|Downloaded) )' "$state/$name.output" | tail -n 400
  elif [ -s "$BRAMA_SKIPPED" ]; then
    result=skipped
  elif [ "$is_whole" = yes ]; then
    record_pass "$name"
  fi
  times=$(awk -v end=$SECONDS '
    END { printf "%4.0f s, CPU %4.0f s, ended at %2d:%02d", $1, $2 + $3, end / 60, end % 60 }' "$state/$name.time")
  if [ "$result" = skipped ]; then times+=", without $(wc -l < "$BRAMA_SKIPPED") of its checks"; fi
  report "$name" "$result" "$times"
}

# A script that gets SIGKILL cannot stop its steps.
exit_if_orphaned() {
  kill -0 $$ 2> /dev/null || exit
}

# `report NAME RESULT TEXT`
report() {
  say "$(printf '%-8s%-22s%s' "$2" "$1" "$3")"
  echo "$2" > "$state/$1.result"
}

# `count PATTERN`: prints the number of steps with such a result.
count() {
  cat "$state"/*.result | grep -cxE "$1"
}

# `say LINE..`: prints the lines, and adds them to the log.
say() {
  clear_progress
  printf '%s\n' "$@" | tee -a "$log"
}

keep_output() {
  printf '\n== %s: %s\n' "$1" "${step_command[$1]}" | cat - "$state/$1.output" >> "$log"
}

# One line with the time, the running steps and their newest output. It does not wrap.
show_progress() {
  local newest
  read -r newest < <(tail -n 1 "$state/${running[-1]}.output" 2> /dev/null)
  printf '\r\e[K\e[?7l%d:%02d %s: %.200s\e[?7h' \
    $((SECONDS / 60)) $((SECONDS % 60)) "${running[*]}" "${newest//[^[:print:]]/ }"
}

clear_progress() {
  [ ! -t 1 ] || printf '\r\e[K'
}

clean_up() {
  local code=$? job name
  for job in $(jobs -rp); do kill -- "-$job"; done
  wait 2> /dev/null
  for name in "${running[@]}"; do
    [ ! -e "$state/$name.result" ] || continue
    keep_output "$name"
    say "interrupted: $name"
  done
  if [ "$code" = 1 ]; then echo "what the tests left is in $TMPDIR"; else rm -rf --one-file-system "$TMPDIR"; fi
}
