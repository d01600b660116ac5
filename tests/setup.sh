#!/usr/bin/env bash
# All set-up for building, testing and the demo. Run it as often as you like; interrupted, it goes on where it stopped.
#
#   tests/setup.sh            all that `make test` and `make test-rest` use
#   tests/setup.sh core       only what `make test` uses
#   tests/setup.sh gate       only what the linters, `make prepare` and the simulation use
#   tests/setup.sh gate-packages  only the packages among that
#   tests/setup.sh packages   only the packages: installs them as root, else says what to install
#   tests/setup.sh demo       only the packages that the build and the demo use
#   tests/setup.sh dist       only what `make dist` uses, into target/tools; it needs micromamba
#   tests/setup.sh dist-check only what `make dist-check` uses, into target/tools; it needs micromamba
#   tests/setup.sh machine-check  only what `make machine-check` uses, into target/tools; it needs micromamba
#   tests/setup.sh plugins    only the plugins, with the examples in JavaScript and Python, into target/plugins
#   tests/setup.sh servers    only the servers that are Python packages, those for FTPS, nginx, Galera and Azurite, into target/servers
#   tests/setup.sh simulation only what the benchmarks need, and the servers that are Python packages
#   tests/setup.sh stores     only SeaweedFS and MinIO, into target/servers; it needs micromamba
#   tests/setup.sh helm       only Helm, into target/tools; it needs micromamba, unless helm is on the PATH
#   tests/setup.sh tools      only the linters, the fuzzer and the provider of sign-ins, into target/tools
#   tests/setup.sh bench      only the benchmarks' peers, into target/bench
#   tests/setup.sh examples   only the packages and the judges of plugins/examples, into target/examples and target/tools
#   tests/setup.sh cargo-deny prints where cargo-deny is; it needs micromamba, unless cargo-deny is on the PATH
#   tests/setup.sh nextest    prints where cargo-nextest is, for the CI workflow; it needs micromamba
#   tests/setup.sh newest     prints where the newest PostgreSQL is, for TEST_POSTGRES; it needs micromamba
#   tests/setup.sh mysql      prints where MySQL is, for TEST_MYSQL; it needs micromamba
#   tests/setup.sh services   starts the tests' PostgreSQL, if it does not run
#   tests/setup.sh stop       stops it
#   tests/setup.sh clean      stops it and removes its data
#   tests/setup.sh schema     prints the URL of a database with the schema of migrations/ and sql/, made anew
set -euo pipefail
cd "$(dirname "$0")/.."

services=$PWD/target/services
step() { printf 'setup: %s\n' "$*" >&2; }
fail() { printf 'setup: %s\n' "$*" >&2; exit 1; }

postgres_programs() {
    if [ -n "${TEST_POSTGRES:-}" ]; then
        echo "$TEST_POSTGRES"
        return
    fi
    local found
    found=$(printf '%s\n' /usr/lib/postgresql/*/bin/postgres | sort -t/ -k5 -rn | head -n 1)
    if [ ! -x "$found" ]; then found=$(command -v postgres) || return 0; fi
    dirname "$found"
}

# The newest of Debian's PostgreSQL servers that is installed, or else that of Debian 12.
postgres_version() { { echo 15; ls /usr/lib/postgresql 2>/dev/null || true; } | sort -n | tail -n 1; }

# The Debian packages that install_missing will install.
missing=()

find_missing_for_demo() {
    command -v cargo >/dev/null || fail "cargo was not found; install Rust from https://rustup.rs"
    command -v cc >/dev/null || missing+=(build-essential)
    rust_target wasm32-unknown-unknown
    { [ -n "$(postgres_programs)" ] && command -v psql >/dev/null; } || missing+=(postgresql postgresql-client)
    [ -x /usr/sbin/sshd ] || missing+=(openssh-server)
    { command -v sftp && command -v ssh-keygen; } >/dev/null || missing+=(openssh-client)
}

find_missing_for_core() {
    find_missing_for_demo
    command -v git >/dev/null || missing+=(git)
    { [ -x /usr/sbin/mariadbd ] && command -v mariadb >/dev/null; } || missing+=(mariadb-server-core mariadb-client-core)
    # What partners read encrypted files with.
    { command -v gpg && command -v gpg-agent; } >/dev/null || missing+=(gpg gpg-agent)
    # Partners of the tests: OpenSSH is not the only server.
    [ -x /usr/sbin/proftpd ] || missing+=(proftpd-core)
    [ -e /usr/lib/proftpd/mod_sftp.so ] || missing+=(proftpd-mod-crypto)
    # What the unpacked vsftpd and Pure-FTPd link to.
    compgen -G '/usr/lib/*/libsodium.so.23' >/dev/null || missing+=(libsodium23)
    compgen -G '/usr/lib/*/libwrap.so.0' >/dev/null || missing+=(libwrap0)
    command -v inotifywait >/dev/null || missing+=(inotify-tools)
    [ -x /usr/sbin/nats-server ] || missing+=(nats-server)
    [ -x /usr/bin/curl ] || missing+=(curl ca-certificates)
    command -v rclone >/dev/null || missing+=(rclone)
    command -v openssl >/dev/null || missing+=(openssl)
    [ -x /usr/sbin/pgbouncer ] || missing+=(pgbouncer)
    # Without ensurepip a virtual environment has no pip.
    python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3 python3-venv)
}

find_missing_for_gate() {
    find_missing_for_core
    compgen -G '/usr/share/postgresql/*/extension/plpgsql_check.control' >/dev/null || missing+=("postgresql-$(postgres_version)-plpgsql-check")
    command -v node >/dev/null || missing+=(nodejs)
    command -v npm >/dev/null || missing+=(npm)
    command -v shellcheck >/dev/null || missing+=(shellcheck)
    [ -x /usr/bin/promtool ] || missing+=(prometheus)
}

gate_packages() {
    find_missing_for_gate
    install_missing
}

packages() {
    find_missing_for_gate
    command -v 7zz >/dev/null || command -v 7z >/dev/null || missing+=(7zip)
    command -v zip >/dev/null || missing+=(zip)
    # `waybill plugin build` compiles for this one.
    rust_target wasm32-wasip2
    command -v microsocks >/dev/null || missing+=(microsocks)
    command -v tinyproxy >/dev/null || missing+=(tinyproxy-bin)
    command -v chromium >/dev/null || missing+=(chromium fonts-dejavu-core)
    install_missing
}

dist_tools() {
    local tool
    command -v dpkg-shlibdeps >/dev/null || missing+=(dpkg-dev)
    for tool in jq mmdebstrap umoci; do command -v $tool >/dev/null || missing+=("$tool"); done
    # Without root, mmdebstrap works in a user namespace.
    [ "$(id -u)" -eq 0 ] || command -v newuidmap >/dev/null || missing+=(uidmap)
    install_missing
    link_tool rattler-build rattler-build 0.63
    link_tool syft syft 1.44
}

dist_check_tools() {
    local tool
    # With shellcheck, actionlint also checks the workflow's commands.
    for tool in jq mmdebstrap shellcheck skopeo umoci; do command -v $tool >/dev/null || missing+=("$tool"); done
    command -v ip >/dev/null || missing+=(iproute2)
    python3 -c 'import venv, ensurepip' 2>/dev/null || missing+=(python3 python3-venv)
    install_missing
    python_packages tools
    link_helm
    link_tool actionlint actionlint 1.7
    python_packages tools/sbom deploy/sbom-requirements.txt
}

machine_check_tools() {
    command -v qemu-system-x86_64 >/dev/null || missing+=(qemu-system-x86)
    command -v mmdebstrap >/dev/null || missing+=(mmdebstrap)
    command -v mke2fs >/dev/null || missing+=(e2fsprogs)
    install_missing
    # It runs in the guest, so one on the PATH will not do. Debian 12 has only the older docker-compose, which is no plugin.
    local programs
    programs=$(conda_package docker-compose 2.40)
    mkdir -p target/tools
    ln -sfn "$programs" target/tools/docker-compose
}

install_missing() {
    if [ ${#missing[@]} -eq 0 ]; then
        step "no package is missing"
        return
    fi
    if [ "$(id -u)" -ne 0 ]; then
        fail "missing packages; install them and run this again: sudo apt-get install --no-install-recommends ${missing[*]}"
    fi
    command -v apt-get >/dev/null || fail "missing: ${missing[*]} (Debian's names); install them and run this again"
    step "installing ${missing[*]}"
    # The packages must not start servers of their own; the tests run theirs.
    if [ ! -e /usr/sbin/policy-rc.d ]; then
        trap 'rm -f /usr/sbin/policy-rc.d' EXIT
        printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
        chmod +x /usr/sbin/policy-rc.d
    fi
    if [[ ${missing[*]} == *postgresql* ]] && [ ! -e /etc/postgresql-common/createcluster.conf ]; then
        mkdir -p /etc/postgresql-common
        printf 'create_main_cluster = false\n' >/etc/postgresql-common/createcluster.conf
    fi
    export DEBIAN_FRONTEND=noninteractive
    # An installation that was interrupted is finished first.
    dpkg --configure -a >/dev/null
    apt-get update -qq </dev/null
    apt-get install -y -qq --no-install-recommends -o Dpkg::Options::=--force-confold "${missing[@]}" </dev/null >/dev/null
    # Nor at the next start of the machine.
    if [ -d /run/systemd/system ]; then
        case " ${missing[*]} " in *" openssh-server "*) systemctl --quiet disable ssh.service ;; esac
        case " ${missing[*]} " in *" proftpd-core "*) systemctl --quiet disable proftpd.service ;; esac
        for package in nats-server pgbouncer prometheus; do
            case " ${missing[*]} " in *" $package "*) systemctl --quiet disable "$package.service" ;; esac
        done
    fi
    if [ "$(trap -p EXIT)" ]; then
        rm -f /usr/sbin/policy-rc.d
        trap - EXIT
    fi
}

# Adds a target of Rust for WebAssembly, if it is missing.
rust_target() {
    [ -d "$(rustc --print target-libdir --target "$1" 2>/dev/null)" ] && return 0
    step "asking rustup for $1"
    rustup target add "$1" >&2 || fail "Rust's target $1 is missing; run: rustup target add $1"
}

rust_plugins() {
    step "building the plugins into target/plugins"
    plugins/build.sh target/plugins
    # What tests compiled of plugins that are long gone.
    if [ -d target/cache/waybill/compiled ]; then find target/cache/waybill/compiled -type f -mtime +7 -delete; fi
}

javascript_tools() { plugins/build-interpreted.sh target/plugins javascript-tools >/dev/null; }

# What `make test-rest` needs of JavaScript and Python. The examples take minutes to build, and are left out.
interpreted_for_tests() {
    javascript_tools
    plugins/build-interpreted.sh target/plugins misbehaving
}

plugins() {
    rust_plugins
    plugins/build-interpreted.sh target/plugins
}

# The Python packages of tests/$1, or of the list $2, installed once for each list of them: the file `complete` comes last.
python_packages() {
    local list=${2:-tests/$1/requirements.txt} directory=target/$1/python digest compile=--compile
    digest=$(sha256sum <"$list")
    if [ "$(cat "$directory/complete" 2>/dev/null)" = "$digest" ]; then return; fi
    step "installing $list into $directory"
    rm -rf "$directory"
    mkdir -p "$directory"
    python3 -m venv "$directory"
    # Most modules of the tools are never imported. Servers and the benchmarks' peers have to start quickly.
    if [ "$1" = tools ]; then compile=--no-compile; fi
    "$directory/bin/python" -m pip install --quiet --disable-pip-version-check "$compile" --no-deps -r "$list" >&2
    printf '%s\n' "$digest" >"$directory/complete"
}

# Unpacks Debian packages into target/servers/$1. They are not installed, because the FTP servers exclude each other, and
# nginx would take port 80.
unpacked_packages() {
    local directory=target/servers/$1 names=("${@:2}") package
    if [ -e "$directory/complete" ]; then return; fi
    step "unpacking ${names[*]} into $directory"
    rm -rf "$directory"
    mkdir -p "$directory"
    download() { (cd "$directory" && apt-get download -qq -o APT::Sandbox::User="$(id -un)" "${names[@]}"); }
    download || { apt-get update -qq </dev/null && download; } || fail "could not download ${names[*]}; run: sudo apt-get update"
    for package in "$directory"/*.deb; do dpkg -x "$package" "$directory"; done
    touch "$directory/complete"
}

core_servers() {
    python_packages servers
    unpacked_packages ftp vsftpd pure-ftpd pure-ftpd-common
}

servers() {
    core_servers
    unpacked_packages nginx nginx
    unpacked_packages galera galera-4
    node_packages servers
}

stores() {
    local programs
    mkdir -p target/servers
    programs=$(conda_package seaweedfs 4.18)
    ln -sfn "$programs" target/servers/seaweedfs
    programs=$(conda_package minio-server 2025.01.20)
    ln -sfn "$programs" target/servers/minio
}

tools() {
    python_packages "$1"
    node_packages "$1"
    cp --update "tests/$1"/*.js "target/$1/node"
}

node_packages() {
    local directory=target/$1/node
    mkdir -p "$directory"
    # Only what has changed, because running tests may be reading these files.
    cp --update "tests/$1"/package*.json "$directory"
    ln -sf "$(PATH=$PWD/target/node:$PATH node --print process.execPath)" "$directory/node"
    if cmp -s "tests/$1/package-lock.json" "$directory/complete"; then return; fi
    step "installing tests/$1/package.json into $directory"
    npm ci --silent --ignore-scripts --no-audit --no-fund --prefix "$directory" >&2
    cp "tests/$1/package-lock.json" "$directory/complete"
}

# Outside the repository, which the server's account may be unable to enter.
conda_package() {
    local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/waybill-$1-$2
    if [ "$(id -u)" -eq 0 ]; then prefix=/var/cache/waybill-$1-$2; fi
    if [ ! -e "$prefix/complete" ]; then
        command -v micromamba >/dev/null || fail "$1 comes from conda-forge; install micromamba, and run this again"
        step "installing $1 $2 into $prefix"
        rm -rf "$prefix"
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$1=$2" >&2
        touch "$prefix/complete"
    fi
    echo "$prefix/bin"
}

newest_postgres() { conda_package postgresql 18; }

cargo_deny() {
    if command -v cargo-deny >/dev/null; then dirname "$(command -v cargo-deny)"; else conda_package cargo-deny 0.19; fi
}

link_helm() { link_tool helm kubernetes-helm 4.2; }

# Makes target/tools/$1/$1 the program on the PATH, or else that of conda-forge's package $2 in version $3.
link_tool() {
    local programs
    if command -v "$1" >/dev/null; then programs=$(dirname "$(command -v "$1")"); else programs=$(conda_package "$2" "$3"); fi
    mkdir -p target/tools
    # Running tests may be using the link.
    [ "$(readlink "target/tools/$1")" = "$programs" ] || ln -sfn "$programs" "target/tools/$1"
}

# Nothing here calls Cargo, so it can run beside a build.
gate() {
    gate_packages
    javascript_tools
    tools tools
    tools bench
}

# PostgreSQL refuses to run as root.
as_server() {
    if [ "$(id -u)" -eq 0 ]; then
        setpriv --reuid "$account" --regid "$(id -g "$account")" --clear-groups "$@"
    else
        "$@"
    fi
}

# Where the server lives. In memory, where there is enough: a test makes a database of some hundred files and removes them, and
# a disk's file system spends more time on that than the test does. Else target/services/postgres, or a directory below /tmp where
# that path is too long for a socket or its account cannot enter it. The kit (tests/kit/services.rs) finds the choice in
# target/services/directory.
choose_directory() {
    account=$(id -un)
    if [ "$account" = root ]; then
        account=nobody
        if id postgres >/dev/null 2>&1; then account=postgres; fi
    fi
    mkdir -p "$services"
    # One that runs is the one, whoever started it.
    if [ -s "$services/directory" ]; then
        directory=$(cat "$services/directory")
        if server_pid >/dev/null; then return; fi
    fi
    local own
    own=waybill-services-$(printf '%s' "$services" | sha256sum | cut -c1-16)
    if [ "$(stat --file-system --format %T /dev/shm 2>/dev/null)" = tmpfs ] &&
        [ "$(df --output=avail --block-size=1M /dev/shm | tail -n 1)" -ge 3072 ]; then
        directory=/dev/shm/$own
        return
    fi
    directory=$services/postgres
    # A socket's path is at most 107 bytes.
    if [ ${#directory} -gt 80 ] || ! as_server test -x "$services"; then directory=${TMPDIR:-/tmp}/$own; fi
}

server_pid() {
    local pid
    pid=$(head -n 1 "$directory/data/postmaster.pid" 2>/dev/null) || return 1
    { tr '\0' '\n' <"/proc/$pid/cmdline"; } 2>/dev/null | grep -qxF "$directory/data" || return 1
    echo "$pid"
}

is_ready() { server_pid >/dev/null && sed -n 8p "$directory/data/postmaster.pid" 2>/dev/null | grep -q '^ready'; }

start_services() {
    choose_directory
    # The same lock as the kit's: whoever comes first starts the server.
    exec 8>"$services/start.lock"
    flock -w 180 8 || fail "another process has been starting the services for three minutes; see $services/start.lock"
    if is_ready; then
        step "PostgreSQL runs in $directory"
        return
    fi
    local programs
    programs=$(postgres_programs)
    [ -n "$programs" ] || fail "PostgreSQL is not installed; run: tests/setup.sh packages"
    mkdir -p "$directory/socket"
    chmod 0700 "$directory" "$directory/socket"
    if [ "$(id -u)" -eq 0 ]; then chown "$account" "$directory" "$directory/socket"; fi
    local socket=$directory/socket
    if [ ! -e "$directory/data/PG_VERSION" ]; then
        step "making a database cluster in $directory"
        rm -rf "$directory/data" "$directory/data.unfinished"
        (cd / && LC_ALL=C as_server "$programs/initdb" --auth=trust --encoding=UTF8 --locale=C --no-sync \
            --username=waybill_admin --pgdata="$directory/data.unfinished" >"$directory/initdb.log" 2>&1) ||
            fail "initdb failed: $(tail -n 3 "$directory/initdb.log")"
        mv "$directory/data.unfinished" "$directory/data"
    fi
    step "starting PostgreSQL in $directory"
    touch "$directory/log"
    # Without fsync: a power cut costs nothing but this test data. A session of its own: Ctrl-C is for the tests.
    # Locks and pipes stay here, the caller's too: a server that held them would keep others waiting.
    (
        exec </dev/null >>"$directory/log" 2>&1
        local held
        for held in /proc/"$BASHPID"/fd/*; do
            held=${held##*/}
            if [ "$held" -gt 2 ] && [ "$held" -ne 255 ]; then eval "exec $held>&-"; fi
        done
        cd /
        # The tests open many short connections, whose heaps would otherwise grow and shrink in small steps.
        export GLIBC_TUNABLES=glibc.malloc.top_pad=16777216
        LC_ALL=C as_server setsid "$programs/postgres" -D "$directory/data" -k "$socket" -c listen_addresses= \
            -c port=5432 -c unix_socket_permissions=0700 -c max_connections=400 -c timezone=UTC \
            -c fsync=off -c synchronous_commit=off -c full_page_writes=off
    ) &
    local left=1200
    until is_ready; do
        left=$((left - 1))
        [ $left -gt 0 ] || fail "PostgreSQL was not ready within two minutes: $(tail -n 3 "$directory/log")"
        sleep 0.1
    done
    printf '%s\n' "$directory" >"$services/directory"
}

stop_services() {
    choose_directory
    local pid left=600
    if ! pid=$(server_pid); then return 0; fi
    step "stopping PostgreSQL in $directory"
    kill -INT "$pid"
    while server_pid >/dev/null; do
        left=$((left - 1))
        [ $left -gt 0 ] || fail "PostgreSQL (process $pid) does not stop"
        sleep 0.1
    done
    # Memory is given back.
    case $directory in /dev/shm/*) rm -rf "$directory" ;; esac
}

clean_services() {
    stop_services
    step "removing $directory and $services"
    rm -rf "$directory" "$services"
}

# For `make prepare`: the statements are checked against this schema before the host compiles, so it is made without it.
schema() {
    start_services
    local socket
    socket=$(sed -n 5p "$directory/data/postmaster.pid")
    local run=(psql -X -q -v ON_ERROR_STOP=1 -h "$socket" -p 5432 -U waybill_admin)
    step "migrating the database waybill_prepare"
    PGOPTIONS='-c client_min_messages=warning' "${run[@]}" -d postgres \
        -c 'DROP DATABASE IF EXISTS waybill_prepare WITH (FORCE)' -c 'CREATE DATABASE waybill_prepare' >&2
    # Roles belong to the cluster, and migrations only grant to them; so they name them all.
    local role
    # shellcheck disable=SC2013 # Each line is one word.
    for role in $(grep -oh 'waybill_[a-z]*' migrations/*.sql | sort -u); do
        "${run[@]}" -d waybill_prepare -c "DO \$\$ BEGIN CREATE ROLE $role LOGIN NOINHERIT; EXCEPTION WHEN duplicate_object THEN NULL; END \$\$" >&2
    done
    # The host's migrator keeps its list in this table, and grants speak of it.
    "${run[@]}" -d waybill_prepare -c 'CREATE TABLE _sqlx_migrations (version bigint PRIMARY KEY, description text NOT NULL,
        installed_on timestamptz NOT NULL DEFAULT now(), success boolean NOT NULL, checksum bytea NOT NULL,
        execution_time bigint NOT NULL)' >&2
    local migration
    for migration in migrations/*.sql; do
        if [[ $migration == migrations/0099_* ]]; then
            "${run[@]}" -d waybill_prepare -f host/store/src/database/before_0099.sql >&2
        fi
        "${run[@]}" -1 -d waybill_prepare -f "$migration" >&2
    done
    # The host embeds this same script. A failure of the program must not commit the part that it has printed.
    local definitions
    definitions=$(cargo run --quiet -p waybill-definitions </dev/null)
    "${run[@]}" -1 -d waybill_prepare -f - <<<"$definitions" >&2
    printf 'postgres://waybill_admin@%s:5432/waybill_prepare\n' "$(printf '%s' "$socket" | sed 's/%/%25/g; s/ /%20/g; s,/,%2F,g')"
}

case "${1:-all}" in
    all) packages; rust_plugins; interpreted_for_tests; servers; tools tools ;;
    core) find_missing_for_core; install_missing; rust_plugins; core_servers ;;
    gate) gate ;;
    simulation) "$0" bench; core_servers ;;
    gate-packages) gate_packages ;;
    packages) packages ;;
    demo) find_missing_for_demo; install_missing ;;
    dist) dist_tools ;;
    dist-check) dist_check_tools ;;
    machine-check) machine_check_tools ;;
    plugins) plugins ;;
    servers) servers ;;
    stores) stores ;;
    helm) link_helm ;;
    tools) tools tools ;;
    bench) gate_packages; tools bench ;;
    examples) packages; python_packages servers; python_packages tools; tools examples ;;
    cargo-deny) cargo_deny ;;
    nextest) conda_package cargo-nextest 0.9 ;;
    newest) newest_postgres ;;
    mysql) conda_package mysql 9.6 ;;
    services) start_services ;;
    stop) stop_services ;;
    clean) clean_services ;;
    schema) schema ;;
    *) fail "unknown: $1 (core, gate, gate-packages, packages, demo, dist, dist-check, machine-check, plugins, servers, tools, bench, examples, cargo-deny, nextest, newest, mysql, stores, helm, services, stop, clean, schema, or nothing for all set-up)" ;;
esac
