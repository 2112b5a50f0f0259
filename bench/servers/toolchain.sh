# What `scripts/bench` and `check` share. For `source`, after scripts/common.sh.

# The toolchain of the Go client turns downloads off. The libraries here need them.
proxy=${GOPROXY:-}
source clients/go/toolchain.sh
export GOPROXY=$proxy GOTOOLCHAIN=auto

server_packages="gunicorn haproxy libnginx-mod-http-echo nginx pgbouncer postgresql"

# Whether the servers are there. Installs them if it can.
have_servers() {
  have $server_packages
}
