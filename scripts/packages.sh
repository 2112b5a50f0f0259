# What tests need of the machine beside a Rust toolchain. For `source`, from the project's folder.

# Installs Debian packages if that can be done without asking; 1: it cannot.
install_packages() {
  [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null || return 1
  echo "installing $* (apt-get install) ..."
  { apt-get update -qq && apt-get install -y -qq "$@"; } > /dev/null 2>&1
}

# A node whose wall clock is wrong needs libfaketime. 1: it is not there.
have_faketime() {
  compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' > /dev/null && return 0
  install_packages faketime || true
  compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' > /dev/null
}

# Tests of the dashboard need a browser. 1: it is not there.
have_chromium() {
  command -v chromium > /dev/null && return 0
  install_packages chromium || true
  command -v chromium > /dev/null
}

# Tests of alerts need Prometheus. Debian starts it as a service, which is not needed. 1: it is not
# there.
have_prometheus() {
  command -v prometheus > /dev/null && return 0
  install_packages prometheus || true
  command -v prometheus > /dev/null
}

# Tests run the procedures and the proxy configurations of the docs. 1: a program is not there.
have_proxies() {
  local PATH="$PATH:/usr/sbin" programs=(nginx haproxy openssl curl)
  hash "${programs[@]}" 2> /dev/null && return 0
  install_packages "${programs[@]}" || true
  hash "${programs[@]}" 2> /dev/null
}
