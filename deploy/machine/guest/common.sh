# shellcheck shell=bash
# What the guest's steps share. Each command is traced, so that the log of a failed step shows how far it came.
set -euxo pipefail
shopt -s inherit_errexit nullglob

export PGPASSWORD=secret
export WAYBILL_ADMIN_URL=postgres://postgres:$PGPASSWORD@localhost/waybill

say() { echo "@say $*"; }
fail() { say "$*"; exit 1; }

# Repeats a command until it succeeds, for at most ten minutes.
await() {
    local - deadline=$((SECONDS + 600))
    set +x
    until "$@"; do
        [ $SECONDS -lt $deadline ] || fail "this did not succeed within ten minutes: $*"
        sleep 2
    done
}

# Debian's psql is a wrapper in Perl, which starts slowly under emulation.
sql() { /usr/lib/postgresql/15/bin/psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 "$WAYBILL_ADMIN_URL" --command "$1"; }
holds() { [ "$(sql "SELECT $1")" = t ]; }

# Succeeds if the command after $1 prints a line that matches $1.
prints() {
    local output
    output=$("${@:2}") && grep --quiet --extended-regexp -- "$1" <<<"$output"
}

host_key() { cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub; }

create_database() {
    sudo -u postgres env --chdir=/ psql --command "ALTER ROLE postgres PASSWORD '$PGPASSWORD'"
    createdb -h localhost -U postgres waybill
}

# The arguments of `partner add` for a query that makes each job's file different, and the file that it gives for the label $1.
# shellcheck disable=SC2034 # The other scripts use it.
query=(--all-rows --no-input --sql 'SELECT :label::text AS label')
content() { printf 'label\r\n%s\r\n' "$1"; }

# Creates a job for the destination $1 with the key and label $2.
create_job() { sudo waybill-admin job create --destination "$1" --key "$2" --scope "label=$2" "${@:3}"; }
