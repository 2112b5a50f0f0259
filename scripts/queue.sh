# Decides when each planned step starts. For scripts/steps.sh.
#
# Most steps wait for real processes and timers, so several of them fit on one core. But they have
# deadlines, which an overloaded machine would miss. Each step therefore declares its CPU demand:
#
#   NUMBER  its average use in percent of one core. Such steps overlap while they fit on the cores
#   spare   work without deadlines, such as a compiler. It runs at the lowest priority, and so gets
#           only the CPU time that the other steps leave
#   alone   it judges speed, or fills the machine by itself. No other step runs beside it

cores=$(nproc)
running=()
declare -A step_process

run_queue() {
  local name waiting=()
  for name in "${steps[@]}"; do
    [ -z "${planned[$name]:-}" ] || waiting+=("$name")
  done
  while ((${#waiting[@]} + ${#running[@]})); do
    start_what_fits
    until remove_ended; do
      [ ! -t 1 ] || show_progress
      sleep 0.2
    done
  done
  wait
}

# Moves steps from `waiting` to `running`, in the order of their declaration.
start_what_fits() {
  local name later=() is_full=''
  for name in "${waiting[@]}"; do
    if ! is_ready "$name"; then
      later+=("$name")
    elif [[ -z $is_full || ${step_cpu[$name]} == spare ]] && fits "$name"; then
      start "$name"
    else
      later+=("$name")
      # If smaller steps could overtake it, a large one would wait until the end.
      [ "${step_cpu[$name]}" = spare ] || is_full=yes
    fi
  done
  waiting=("${later[@]}")
}

# `is_ready NAME`: whether its builds have ended, and no running step has one of its locks.
is_ready() {
  local need lock other
  for need in ${step_needs[$1]}; do
    [[ -e $state/$need.result && " ${running[*]} " != *" $need "* ]] || return
  done
  for lock in ${step_locks[$1]}; do
    for other in "${running[@]}"; do [[ " ${step_locks[$other]} " != *" $lock "* ]] || return; done
  done
}

# `fits NAME`: whether the running steps leave enough CPU time for it.
fits() {
  local other used=0 spare=0
  for other in "${running[@]}"; do
    case ${step_cpu[$other]} in
      alone) return 1 ;;
      spare) spare=$((spare + 1)) ;;
      *) used=$((used + ${step_cpu[$other]})) ;;
    esac
  done
  case ${step_cpu[$1]} in
    alone) [ ${#running[@]} = 0 ] ;;
    spare) ((spare < cores)) ;;
    *) ((used == 0 || used + ${step_cpu[$1]} <= cores * 100)) ;;
  esac
}

start() {
  set -m # each step is a process group, which ends with this script
  (
    [ "${step_cpu[$1]}" != spare ] || renice -n 19 -p "$BASHPID" > /dev/null
    run_step "$1"
  ) < /dev/null &
  set +m
  step_process[$1]=$!
  running+=("$1")
}

# Removes the steps that have ended from `running`. Fails if there is none.
remove_ended() {
  local name alive=()
  for name in "${running[@]}"; do
    if kill -0 "${step_process[$name]}" 2> /dev/null; then
      alive+=("$name")
    elif [ ! -e "$state/$name.result" ]; then
      report "$name" FAILED "it was killed"
    fi
  done
  [ ${#alive[@]} != ${#running[@]} ] && running=("${alive[@]}")
}
