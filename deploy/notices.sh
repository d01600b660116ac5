#!/usr/bin/env bash
# Prints the licenses of what is compiled into the program, from the sources that Cargo has unpacked for the build.
# Cargo.lock also lists the crates of the tests, so some of those are among them.
set -euo pipefail
shopt -s nullglob nocaseglob
cd "$(dirname "$0")/.."

# Many crates have the same text, which is printed once below all their names.
declare -A users texts
add() {
    local digest
    digest=$(sha256sum <"$2")
    users[$digest]+="$1"$'\n'
    texts[$digest]=$2
}

echo "Waybill is built with the software of others, under these licenses."
echo
while read -r crate; do
    for sources in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$crate"/; do
        echo "$crate: $(sed -n 's/^license = "\(.*\)"/\1/p' "$sources/Cargo.toml")"
        for file in "$sources"{licen[cs]e,copying,copyright,notice}*; do
            if [ -f "$file" ]; then add "$crate" "$file"; fi
        done
        break
    done
done < <(awk -F'"' '/^name/ { name = $2 } /^version/ { version = $2 } /^source/ { print name "-" version }' Cargo.lock)
if [ -z "${texts[*]:-}" ]; then
    echo "notices: Cargo has unpacked no dependency on this machine; run: cargo fetch --locked" >&2
    exit 1
fi
add idiomorph host/console/vendor/LICENSE

printf '%s\n' "${!texts[@]}" | sort | while IFS= read -r digest; do
    printf '\n========\n%s========\n\n' "${users[$digest]}"
    cat "${texts[$digest]}"
done
