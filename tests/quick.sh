#!/usr/bin/env bash
# `make quick`: runs some tests after an edit, in the build of `make test`. The arguments are nextest's.
set -euo pipefail
cd "$(dirname "$0")/.."

[ $# -gt 0 ] || { echo "quick: name the tests, as in: make quick TESTS='--test suite functions::'" >&2; exit 2; }
# The tools run from copies, which an edit must reach.
if [ -d target/tools/node ]; then tests/setup.sh tools; fi
tests/setup.sh services
exec cargo nextest run "$@" </dev/null
