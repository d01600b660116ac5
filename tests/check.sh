#!/usr/bin/env bash
# `make check`: formatting, lints and the unit tests of some of the host's crates.
#
#   tests/check.sh                those with changes that are not committed
#   tests/check.sh store rules    these, by their folders in host/; `src` is the program itself
set -euo pipefail
cd "$(dirname "$0")/.."

if [ $# -eq 0 ]; then
    mapfile -t changed < <({ git diff --name-only HEAD; git ls-files --others --exclude-standard; } |
        sed -nE 's,^migrations/.*,store,p; s,^sql/.*,definitions,p; /^host\/(tests|docs)\//d; s,^host/([a-z]+)/.*,\1,p' | sort -u)
    set -- "${changed[@]}"
fi
if [ $# -eq 0 ]; then
    echo "check: no crate in host/ has uncommitted changes; name one, as in: make check CRATES=store. For plugins, run: make lint" >&2
    exit 0
fi
packages=()
for crate in "$@"; do
    if [ "$crate" = src ]; then packages+=(-p waybill); else packages+=(-p "waybill-$crate"); fi
done
cargo fmt --check "${packages[@]}"
# Cargo chooses features by the packages that are named. mutants-sql depends on everything and has no library, so naming
# it builds nothing, and every crate finds the dependencies that `make test` and `make lint` have compiled.
cargo clippy "${packages[@]}" -p mutants-sql --lib -- -D warnings
cargo test "${packages[@]}" -p mutants-sql --lib --quiet
