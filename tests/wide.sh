#!/usr/bin/env bash
# What `make test-all` runs after `make test` and `make test-rest`: the tests that compare Waybill with further servers, tools and libraries.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ -x target/node/node ]; then export PATH=$PWD/target/node:$PATH; fi
tests/setup.sh plugins
tests/setup.sh stores
tests/setup.sh helm
newest=$(tests/setup.sh newest)
trap 'tests/setup.sh clean' EXIT
trap 'exit 130' INT TERM

tests/setup.sh services
# Each such test says so in its `ignore`, which is the line before its name.
mapfile -t names < <(git grep -hA1 -F '#[ignore = "make test-all"]' -- '*.rs' | sed -nE 's/.*fn ([a-z0-9_]+).*/\1/p')
cargo nextest run --release --run-ignored only "${names[@]}" </dev/null

tests/setup.sh clean
export TEST_POSTGRES=$newest
tests/setup.sh services
cargo nextest run --release --profile newest-postgres </dev/null
