#!/usr/bin/env bash
# `make prepare`: writes schema.sql, and .sqlx, the cache from which the build without a database checks every SQL statement.
# Each takes the old one's place only when it is whole, so that an interrupted run changes nothing.
set -euo pipefail
cd "$(dirname "$0")/.."

tests/setup.sh packages
url=$(tests/setup.sh schema)
new=$(mktemp -d)
trap 'rm -rf "$new"' EXIT
"${TEST_POSTGRES:+$TEST_POSTGRES/}pg_dump" --schema-only --no-owner "$url" | python3 tests/tools/write_schema.py >"$new/schema.sql"
cp "$new/schema.sql" schema.sql
mkdir -p .sqlx
# The macros run when the crate is compiled, which a new SQLX_OFFLINE_DIR brings about. For mutants-sql, see check.sh.
DATABASE_URL=$url SQLX_OFFLINE=false SQLX_OFFLINE_DIR=$new \
    cargo clippy --release -p waybill-store -p mutants-sql --lib -- -D warnings </dev/null
find .sqlx -name 'query-*.json' -delete
find "$new" -name 'query-*.json' -exec cp {} .sqlx/ \;
echo "prepare: $(find .sqlx -name 'query-*.json' | wc -l) statements in .sqlx" >&2
