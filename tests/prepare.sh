#!/usr/bin/env bash
# `make prepare`: writes a migration from what has changed in sql/, checks the functions, and writes schema.sql and .sqlx,
# the cache from which the build without a database checks every SQL statement.
# Each takes the old one's place only when it is whole, so that an interrupted run changes nothing.
set -euo pipefail
cd "$(dirname "$0")/.."

tests/setup.sh packages
if ! git diff --quiet --no-renames --diff-filter=MD HEAD -- migrations; then
    echo "prepare: a committed migration was edited or removed, and databases that have it would refuse it; undo that, and add a new one" >&2
    exit 1
fi
# A generated migration is written anew until git knows it.
git ls-files --others --exclude-standard migrations | while read -r draft; do
    if head -n 1 "$draft" | grep -q 'generated this migration from sql/'; then rm "$draft"; fi
done
url=$(tests/setup.sh schema)
python3 tests/tools/sql_sources.py migration "$url" "${MIGRATION:-functions}"
errors=$(psql -XqAt -v ON_ERROR_STOP=1 -f tests/tools/check_functions.sql "$url")
[ -z "$errors" ] || { printf 'prepare: these functions of sql/ have errors:\n%s\n' "$errors" >&2; exit 1; }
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
