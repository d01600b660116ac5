#!/usr/bin/env bash
# `make advisories`: checks the lock files of the workspace and of each Rust example against the RustSec database. It checks
# all of them even if one fails. The arguments are those of `cargo deny check`.
set -euo pipefail
cd "$(dirname "$0")/.."

programs=$(tests/setup.sh cargo-deny)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
failed=()

cargo fetch --quiet --locked
"$programs/cargo-deny" --locked --workspace check advisories "$@" || failed+=(Cargo.lock)

cp deny.toml "$work"
for lock in plugins/examples/*/Cargo.lock; do
    echo "advisories: $lock" >&2
    example=${lock%/Cargo.lock}
    copy=$work/${example##*/}
    # An example depends on the library that `waybill plugin build` writes into it. Cargo needs only its manifest here.
    library=$copy/.waybill/waybill-guest
    mkdir -p "$library/src"
    touch "$library/src/lib.rs"
    sed 's/@VERSION@/0.0.0/' host/src/cli/plugin/template/rust/guest.toml >"$library/Cargo.toml"
    tar --create --directory "$example" --exclude ./target --exclude ./.waybill . | tar --extract --directory "$copy"
    # Without --locked, Cargo notes the library's version in the copy, and keeps all other versions. The exceptions in
    # deny.toml are about the workspace, so an example need not have them.
    "$programs/cargo-deny" --manifest-path "$copy/Cargo.toml" --workspace --target wasm32-wasip2 --target wasm32-unknown-unknown \
        check advisories --allow advisory-not-detected "$@" || failed+=("$lock")
done

if [ ${#failed[@]} -gt 0 ]; then
    echo "advisories: the check failed for ${failed[*]}" >&2
    exit 1
fi
