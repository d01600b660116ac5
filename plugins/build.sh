#!/bin/sh
# Builds the plugins of this repository: build.sh OUTDIR makes OUTDIR/<crate>.wasm, a core module for each. The host makes
# components of them when it loads them, so nothing but a compiler is needed. With `builtin` after OUTDIR, only
# those that are part of the program.
#
# It compiles with rustup's target wasm32-unknown-unknown, which it adds if it can, or else with Debian's rustc-web, whose
# standard library is built from source. It installs no packages; where neither is there it says what to install.
# GUEST_COMPILER=rustup or GUEST_COMPILER=debian takes only that one.
set -eu

builders="csv-builder fixed-width-builder json-lines-builder xml-builder xlsx-builder template-builder file-builder"
destinations="sftp-destination https-destination"
readers="pain002-answers x12-answers csv-answers json-answers xml-answers camt054-answers nacha-answers fixed-width-answers"
test_builders="misbehaving-builder earlier-builder"
test_destinations="misbehaving-destination earlier-destination upload-destination"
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

has_rustup_target() {
    [ "${GUEST_COMPILER:-rustup}" = rustup ] || return 1
    [ -d "$("${RUSTC:-rustc}" --print target-libdir --target "$target" 2>/dev/null)" ] && return 0
    # Nothing is downloaded while there is another way.
    if has_debian_compiler || ! command -v rustup >/dev/null 2>&1; then return 1; fi
    echo "guests: asking rustup for $target, for a minute at most"
    timeout 60 rustup target add "$target" >/dev/null 2>&1
}

has_debian_compiler() {
    [ "${GUEST_COMPILER:-debian}" = debian ] && [ -x /usr/bin/cargo ] && [ -x /usr/bin/rustc ] && command -v wasm-ld >/dev/null 2>&1 &&
        [ -d "$(/usr/bin/rustc --print sysroot)/lib/rustlib/src/rust/library/std" ]
}

# Builds with the cargo of the arguments. Each kind of plugin apart: one call of cargo unites the features of the SDK.
build_all() {
    for kind in "$builders" "$destinations" "$readers" "$test_builders" "$test_destinations"; do
        [ -n "$kind" ] || continue
        packages=""
        for plugin in $kind; do packages="$packages -p $plugin"; done
        # shellcheck disable=SC2086
        "$@" --quiet --profile guest --target "$target" --target-dir "$build" $packages
    done
}

if has_rustup_target; then
    echo "guests: compiling with rustup's $target"
    build_all "${CARGO:-cargo}" build
elif has_debian_compiler; then
    echo "guests: compiling with Debian's $(/usr/bin/rustc --version)"
    build="$build/debian"
    # rustup's cargo would hide Debian's. RUSTC_BOOTSTRAP allows a stable compiler to build its standard library.
    build_all env PATH="/usr/bin:$PATH" RUSTC=/usr/bin/rustc RUSTC_BOOTSTRAP=1 \
        CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER=wasm-ld /usr/bin/cargo build -Zbuild-std=std,panic_abort
else
    echo "guests: no compiler for $target: run 'rustup target add $target', or install Debian's packages rustc-web, cargo-web, rust-web-src and lld" >&2
    exit 1
fi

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
