#!/usr/bin/env bash
# Builds what `make upgrade-check` needs of earlier releases into target/released, unless it is there: the program of the
# latest release, in the Cargo profile that the argument names, and the built-in plugins of 0.4.0.
set -euo pipefail
cd "$(dirname "$0")/../.."

latest=d57b1d2b7393fb4aebdc289ad9561dda82eb6ff0
# The last release whose plugins use an interface that the host serves through an adapter.
version_0_4_0=598505f9be97141d4988e17a5d5af79f63285851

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

if ! is_built plugins-0.4.0/commit $version_0_4_0; then
    unpack $version_0_4_0
    "$sources/$version_0_4_0/plugins/build.sh" "$released/plugins-0.4.0" builtin
    echo $version_0_4_0 >"$released/plugins-0.4.0/commit"
fi
