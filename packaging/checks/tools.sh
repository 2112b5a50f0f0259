# Installs the tools of scripts/package and of its checks. For `source`, after scripts/common.sh.

tools=${target:?}/packaging

# `have_program PROGRAM PACKAGE`: like `have`, for a package with another name than its program.
have_program() {
  command -v "$1" > /dev/null || have "$2"
}

# `have_conda NAME PACKAGE..`: installs packages from conda-forge once, and adds them to PATH.
have_conda() {
  local folder=$tools/$1 conda
  if [ "$(cat "$folder/installed" 2> /dev/null)" != "${*:2}" ]; then
    conda=$(command -v micromamba || command -v mamba || command -v conda) || return 1
    [ "${BRAMA_INSTALL:-}" != no ] || return 1
    echo "installing ${*:2} into $folder ..."
    rm -rf "$folder"
    "$conda" create --quiet --yes --prefix "$folder" --channel conda-forge "${@:2}" || return 1
    echo "${*:2}" > "$folder/installed"
  fi
  PATH=$folder/bin:$PATH
}

have_kubernetes() {
  have_conda kubernetes kubernetes-helm=4.2 kubernetes-server=1.34 kubernetes-client=1.34 etcd
}
