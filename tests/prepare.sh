#!/usr/bin/env bash
# `make prepare`: checks the functions of sql/, and writes schema.sql and .sqlx, the cache from which the build without a
# database checks every SQL statement. It also writes tests/messages.
set -euo pipefail
cd "$(dirname "$0")/.."

tests/setup.sh gate-packages
python3 -B tests/tools/messages.py
new=$(mktemp -d)
trap 'rm -rf "$new"' EXIT
url=$(tests/setup.sh schema)
errors=$(psql -XqAt -v ON_ERROR_STOP=1 -f tests/tools/check_functions.sql "$url")
[ -z "$errors" ] || { printf 'prepare: these functions of sql/ have errors:\n%s\n' "$errors" >&2; exit 1; }
"${TEST_POSTGRES:+$TEST_POSTGRES/}pg_dump" --schema-only --no-owner "$url" | python3 tests/tools/write_schema.py >"$new/schema.sql"
cp "$new/schema.sql" schema.sql
mkdir -p .sqlx
# The macros run when the crate is compiled, which a new SQLX_OFFLINE_DIR brings about. For mutants-sql, see check.sh.
DATABASE_URL=$url SQLX_OFFLINE=false SQLX_OFFLINE_DIR=$new \
    cargo clippy -p waybill-store -p mutants-sql --lib -- -D warnings </dev/null
find .sqlx -name 'query-*.json' -delete
find "$new" -name 'query-*.json' -exec cp {} .sqlx/ \;
echo "prepare: $(find .sqlx -name 'query-*.json' | wc -l) statements in .sqlx" >&2
