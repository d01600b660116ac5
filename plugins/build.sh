#!/bin/sh
# Builds the plugins of this repository: build.sh OUTDIR makes OUTDIR/<crate>.wasm, a core module for each. The host makes
# components of them when it loads them, so nothing but a compiler is needed. With `builtin` after OUTDIR, only
# those that are part of the program.
#
# It compiles for the target wasm32-unknown-unknown, and asks rustup to add that if it is missing.
set -eu

builders="csv-builder fixed-width-builder json-lines-builder xml-builder xlsx-builder template-builder file-builder"
destinations="sftp-destination https-destination"
readers="pain002-answers x12-answers csv-answers json-answers xml-answers camt054-answers nacha-answers fixed-width-answers"
test_builders="misbehaving-builder"
test_destinations="misbehaving-destination upload-destination"
target=wasm32-unknown-unknown

case "$#:${2:-}" in
    1:) ;;
    2:builtin) test_builders="" test_destinations="" ;;
    *) echo "usage: $0 OUTDIR [builtin]" >&2 && exit 2 ;;
esac
mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."
build=${GUEST_TARGET_DIR:-$(pwd)/target/guests}
export CARGO_INCREMENTAL=0

if [ ! -d "$("${RUSTC:-rustc}" --print target-libdir --target "$target" 2>/dev/null)" ]; then
    echo "guests: asking rustup for $target, for a minute at most"
    timeout 60 rustup target add "$target" >/dev/null 2>&1 || {
        echo "guests: Rust's target $target is missing; run: rustup target add $target" >&2
        exit 1
    }
fi

# Each kind of plugin is built apart, because one call of cargo unites the features of the SDK.
for kind in "$builders" "$destinations" "$readers" "$test_builders" "$test_destinations"; do
    [ -n "$kind" ] || continue
    packages=""
    for plugin in $kind; do packages="$packages -p $plugin"; done
    # shellcheck disable=SC2086
    "${CARGO:-cargo}" build --quiet --profile guest --target "$target" --target-dir "$build" $packages
done

for plugin in $builders $destinations $readers $test_builders $test_destinations; do
    # Cargo names the file like the library, with underscores.
    from="$build/$target/guest/$(echo "$plugin" | tr - _).wasm"
    to="$out/$plugin.wasm"
    if cmp -s "$from" "$to"; then
        echo "guests: $plugin.wasm is unchanged"
    else
        cp "$from" "$to.new" && mv "$to.new" "$to"
        echo "guests: $plugin.wasm, $(wc -c <"$to") bytes"
    fi
done
