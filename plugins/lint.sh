#!/bin/sh
# Lints the plugins that are written in Rust.
set -eu
cd "$(dirname "$0")/.."

cargo clippy --quiet -p waybill-guest -p '*-builder' -p '*-destination' -p csv-answers -p pain002-answers -p x12-answers \
    -p json-answers -p xml-answers -p bank-returns -p camt054-answers -p nacha-answers -p fixed-width-answers --all-targets -- -D warnings
# No plugin here asks for gzip, so the outside caller of all that waybill-guest exports needs a command of its own.
cargo clippy --quiet -p waybill-guest --all-features --test released -- -D warnings
