#!/usr/bin/env bash
# Builds the program of the latest release into target/released for `make upgrade-check`, unless it is there. The argument
# names the Cargo profile.
set -euo pipefail
cd "$(dirname "$0")/../.."

latest=d57b1d2b7393fb4aebdc289ad9561dda82eb6ff0

case "$#:${1:-}" in
    1:dev | 1:release) profile=$1 folder=${1/dev/debug} ;;
    *) echo "usage: $0 dev|release" >&2 && exit 2 ;;
esac
released=$PWD/target/released
build=$released/build
# Inside this checkout, Cargo would also read our own configuration.
sources=$(mktemp -d)
trap 'rm -rf "$sources" "$build"' EXIT

# Unpacks a commit. Its build starts from a copy of this checkout's, which has most of its dependencies.
unpack() {
    git cat-file -e "$1" 2>/dev/null || { echo "this clone lacks the released commit $1; run: git fetch --unshallow" >&2 && exit 1; }
    mkdir -p "$sources/$1/target"
    git archive "$1" | tar -x -C "$sources/$1"
    if [ -d target/guests ]; then cp -a target/guests "$sources/$1/target/"; fi
}

is_built() { [ "$(cat "$released/$1" 2>/dev/null)" = "$2" ]; }

if ! is_built commit "$latest $profile"; then
    unpack $latest
    mkdir -p "$build/$folder"
    if [ -d "target/$folder/build" ]; then cp -a "target/$folder/build" "$build/$folder/"; fi
    (cd "$sources/$latest" && CARGO_INCREMENTAL=0 cargo build --profile "$profile" --locked --bin waybill --target-dir "$build")
    mv "$build/$folder/waybill" "$released/waybill"
    echo "$latest $profile" >"$released/commit"
fi
