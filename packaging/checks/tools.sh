# Installs the tools of scripts/package and of its checks. For `source`, after scripts/common.sh.

# shellcheck disable=SC2034 # the scripts that source this use it
tools=${target:?}/packaging

# `have_program PROGRAM PACKAGE`: like `have`, for a package with another name than its program.
have_program() {
  command -v "$1" > /dev/null || have "$2"
}

have_kubernetes() {
  have_conda kubernetes-helm=4.2 kubernetes-server=1.34 kubernetes-client=1.34 etcd
}
