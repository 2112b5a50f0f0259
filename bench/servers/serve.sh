#!/bin/sh
# Usage: serve.sh KIND PORT SLOTS QUOTA DATABASE_PORT
#
# Becomes a server on 127.0.0.1:PORT, with its files in the current folder. It works on SLOTS calls
# at once, or accepts QUOTA calls a second. `GET /?0.25` takes 0.25 s.
set -eu
kind=$1 port=$2 slots=$3 quota=$4 database_port=$5 PATH=$PATH:/usr/sbin

case $kind in
gunicorn) # It queues without a limit, and also serves calls whose callers have left.
    cat >app.py <<END
import time
def application(environ, respond):
    time.sleep(float(environ["QUERY_STRING"]))
    respond("200 OK", [("Content-Length", "0"), ("Connection", "close")])
    return []
END
    # Many processes would take too much memory.
    if [ "$slots" -le 12 ]; then as=workers; else as=threads; fi
    exec gunicorn --bind "127.0.0.1:$port" "--$as" "$slots" --keep-alive 0 --timeout 0 --graceful-timeout 0 app ;;
nginx*) # Plain nginx has no limit.
    limit="limit_req zone=all burst=$quota nodelay; limit_req_status 429;"
    [ "$kind" != nginx ] || limit=
    [ "$kind" != nginx-retry-after ] || limit="$limit add_header Retry-After 1 always;"
    cat >conf <<END
load_module /usr/lib/nginx/modules/ngx_http_echo_module.so;
daemon off; master_process off; pid pid; error_log stderr crit; events { worker_connections 4000; }
http {
    access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    limit_req_zone \$server_port zone=all:1m rate=${quota}r/s;
    server { listen 127.0.0.1:$port; location / { $limit echo_sleep \$args; echo; } }
}
END
    exec nginx -p . -c conf -e stderr ;;
haproxy) # Refused calls count against the quota. It forwards to the next port.
    cat >conf <<END
global
    nbthread 1
    maxconn 400
listen api
    mode http
    bind 127.0.0.1:$port
    stick-table type ip size 10 store http_req_rate(2s)
    http-request track-sc0 src
    http-request return status 429 if { sc_http_req_rate(0) gt $((2 * quota)) }
    server next 127.0.0.1:$((port + 1))
END
    exec haproxy -db -f conf ;;
pgbouncer)
    cat >conf <<END
[databases]
postgres = host=127.0.0.1 port=$database_port user=app
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = $port
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = $slots
max_client_conn = 900
END
    exec pgbouncer -q conf ;;
postgres)
    for folder in /usr/lib/postgresql/*/bin; do PATH=$folder:$PATH; done
    initdb --no-sync -A trust -E UTF8 --no-locale -U app data
    exec postgres -D data -h 127.0.0.1 -p "$port" -k '' -N 900 -c log_min_messages=panic ;;
esac
