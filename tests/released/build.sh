#!/usr/bin/env bash
# Builds the program of the latest release as target/released/waybill, unless it is there.
set -euo pipefail
cd "$(dirname "$0")/../.."

commit=598505f9be97141d4988e17a5d5af79f63285851
released=$PWD/target/released
if [ "$(cat "$released/commit" 2>/dev/null)" = $commit ]; then exit; fi
# Inside this checkout, Cargo would also read our own configuration.
sources=$(mktemp -d)
trap 'rm -rf "$sources"' EXIT
git archive $commit | tar -x -C "$sources"
(cd "$sources" && cargo build --release --locked --bin waybill --target-dir "$released/build")
mv "$released/build/release/waybill" "$released/waybill"
rm -rf "$released/build"
echo $commit >"$released/commit"
