# Remembers with which inputs a step has passed. For scripts/steps.sh.
#
# A pass is a file in the cache. Its name is a hash of the command, the variables and the tree.
# Everything counts unless it is declared as irrelevant, so a forgotten entry only costs time.
# The file lists the tools after the pass, because a step installs some. Each must still be there
# in that version, and further tools change nothing.

# These differ between clones, terminals and logins.
irrelevant_variables='_|(OLD)?PWD|SHLVL|TMPDIR|CARGO_TARGET_DIR|PYTHONPYCACHEPREFIX|COLUMNS|LINES|WINDOWID|GPG_TTY|(COLORTERM|TERM|TMUX|SSH_|SUDO_|XDG_SESSION_)\w*'

# `note_inputs FOLDER`: notes the inputs at the start of a run. Without git, nothing is reused.
note_inputs() {
  inputs=$1
  # These name files outside the tree.
  [ -z "${BRAMA_OLD_BIN:-}${BRAMA_MUTANT_BIN:-}${BRAMA_RELEASED_DATA:-}" ] && [ -e .git ] || return 0
  { id -u; uname -srm; env -0 | grep -zvE "^($irrelevant_variables)=" | sort -z; } | digest > "$inputs/variables"
  git ls-files -z --cached --others --exclude-standard > "$inputs/files" &&
    noted_git update-index -z --add --remove --info-only --stdin < "$inputs/files"
}

# `earlier_pass NAME`: prints when the step has passed with the same inputs. Fails if it has not.
earlier_pass() {
  local pass
  pass=$(pass_file "$1") && [ -s "$pass" ] || return
  [ -e "$inputs/tools" ] || tool_versions > "$inputs/tools"
  ! grep -qvxFf "$inputs/tools" "$pass" && date -r "$pass" '+%F %R'
}

forget_pass() {
  local pass
  pass=$(pass_file "$1") && rm -f "$pass"
}

# `record_pass NAME`: records nothing if a relevant file has changed since the start of the run.
record_pass() {
  local pass
  pass=$(pass_file "$1") || return
  [ -z "$(relevant "$1" diff-files --name-only; relevant "$1" ls-files --others --exclude-standard)" ] || return
  mkdir -p "$cache/results"
  tool_versions > "$pass.$$" && mv "$pass.$$" "$pass"
  find "$cache/results" -type f -name "$1-*" -mtime +30 -delete
}

# `pass_file NAME`: fails for a step that is never reused.
pass_file() {
  local files
  [ -n "${step_ignores[$1]+set}" ] && [ -e "$inputs/index" ] && files=$(relevant "$1" ls-files --stage) || return
  echo "$cache/results/$1-$(digest <<< "${step_command[$1]} $(< "$inputs/variables") $files")"
}

# `relevant NAME ARGUMENT..`: git for all files but those that the step ignores.
relevant() {
  local ignored
  read -ra ignored <<< "${step_ignores[$1]}"
  noted_git "${@:2}" -- . "${ignored[@]/#/:!}"
}

# git with an index of the working tree as it was at the start of the run.
noted_git() {
  GIT_INDEX_FILE=$inputs/index git -c core.trustctime=false "$@"
}

tool_versions() {
  local tool folders
  # A version manager selects these without changing a file on the PATH.
  for tool in {rustc,cargo,clippy-driver,python3,node,npm,java}\ --version "go version" "elixir --short-version"; do
    echo "$tool: $($tool | head -n 1)"
  done
  IFS=: read -ra folders <<< "$PATH"
  find -L "${folders[@]}" -maxdepth 1 -type f -printf '%f: %s bytes\n' | awk '!seen[$1]++'
  dpkg-query --show
  cat "$cache"/tools/*/installed || true
} 2> /dev/null
