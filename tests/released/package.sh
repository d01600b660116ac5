#!/usr/bin/env bash
# Writes the Debian package of the latest release to the path $2, with that release's own script and units.
# The program is built in the Cargo profile $1.
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 dev|release PATH" >&2 && exit 2; }
package=$(realpath "$2")
cd "$(dirname "$0")/../.."

tests/released/build.sh "$1"
read -r commit _ <target/released/commit
sources=$(mktemp -d)
trap 'rm -rf "$sources"' EXIT
git archive "$commit" | tar --extract --directory "$sources"
PROGRAM=$PWD/target/released/waybill "$sources/deploy/package.sh" >/dev/null
cp "$sources"/target/package/waybill_*.deb "$package"
