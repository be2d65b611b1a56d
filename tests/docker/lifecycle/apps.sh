#!/bin/sh
# The programs of apps.rs, with their files. The first argument names one.
set -e

# database RANGE
database() {
    as_nobody() { setpriv --reuid nobody --regid nogroup --clear-groups "$@"; }
    as_nobody /usr/lib/postgresql/17/bin/initdb --no-sync --username app /tmp/data
    echo "host all all $1 trust" >/tmp/data/pg_hba.conf
    as_nobody /usr/lib/postgresql/17/bin/postgres -D /tmp/data -h 0.0.0.0 -k /tmp
}

# web PORT DIRECTIVES
web() {
    mkdir -p /var/lib/nginx
    echo "daemon off; pid /tmp/$1.pid; events {} http { access_log off; server { listen $1; $2 } }" >"/tmp/$1.conf"
    nginx -e stderr -c "/tmp/$1.conf"
}

# proxy DIGIT
proxy() {
    web "${1}000" "location / { proxy_pass http://127.0.0.1:${1}080; proxy_set_header X-Forwarded-For \$remote_addr; }"
}

# task RANGE NAME
task() {
    socat -u udp4-recv:514 "open:/share/$2.log,creat,append" &
    socat -u tcp4-listen:514,fork "open:/share/$2.log,creat,append" &
    web 80 "set_real_ip_from $1; real_ip_header X-Forwarded-For; return 200 \$remote_addr;" &
    echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: ":5000"}}' >/tmp/registry.yml
    docker-registry serve /tmp/registry.yml &
    database "$1"
}

"$@"
