#!/usr/bin/env bash
# Runs one of the long tests, with its output. The arguments are nextest's, and TEST_PROFILE may name Cargo's profile.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo nextest --version >/dev/null 2>&1 || { echo "this needs nextest: cargo install --locked cargo-nextest" >&2; exit 1; }
tests/setup.sh packages
tests/setup.sh services
trap 'tests/setup.sh stop' EXIT
trap 'exit 130' INT TERM
cargo nextest run --cargo-profile "${TEST_PROFILE:-release}" --profile long --no-capture "$@" </dev/null
