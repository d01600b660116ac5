#!/bin/sh
# Lints the plugins that are written in Rust.
set -eu
cd "$(dirname "$0")/.."
target=wasm32-unknown-unknown

cargo clippy --quiet -p waybill-guest -p '*-builder' -p '*-destination' --all-targets -- -D warnings

# openpgp-builder is a workspace of its own, and is linted as the guest that it is.
if ! rustup target list --installed 2>/dev/null | grep -qx "$target"; then
    echo "lint: openpgp-builder is not linted: that needs 'rustup target add $target'" >&2
else
    # The profile and directory of plugins/build.sh: compilers' plugins and build scripts are shared with it.
    cargo clippy --quiet --manifest-path plugins/openpgp-builder/Cargo.toml --locked --profile guest --target "$target" \
        --target-dir target/guests -- -D warnings
fi
