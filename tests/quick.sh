#!/usr/bin/env bash
# `make quick`: runs some tests after an edit, with our own crates unoptimised. The arguments are nextest's.
set -euo pipefail
cd "$(dirname "$0")/.."

[ $# -gt 0 ] || { echo "quick: name the tests, as in: make quick TESTS='--test suite functions::'" >&2; exit 2; }
tests/setup.sh tools
tests/setup.sh services
RUSTC_WORKSPACE_WRAPPER=$PWD/.cargo/quick.sh exec cargo nextest run --release "$@" </dev/null
