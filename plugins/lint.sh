#!/bin/sh
# Lints the plugins that are written in Rust.
set -eu
cd "$(dirname "$0")/.."

cargo clippy --quiet -p waybill-guest -p '*-builder' -p '*-destination' --all-targets -- -D warnings
