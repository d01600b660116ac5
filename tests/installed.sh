#!/usr/bin/env bash
# Installs the program as the README says, and runs its demo in an empty directory, with no compiler on the PATH and
# nothing of Cargo's in the environment. host/tests/installed does the same with the quick start.
# Then Chromium looks at every page of the kept demo's console, and does the work that was left there.
set -euo pipefail
cd "$(dirname "$0")/.."

case "$#:${1:-}" in
    1:dev | 1:release) profile=$1 ;;
    *) echo "usage: $0 dev|release" >&2 && exit 2 ;;
esac

tests/setup.sh packages
tests/setup.sh gate
tools=$PWD/target/tools/node
place=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$place"' EXIT
chmod 755 "$place"
cargo install --locked --path host --profile "$profile" --root "$place" --quiet
for tool in psql sftp ssh ssh-keygen; do ln -s "$(command -v "$tool")" "$place/bin/"; done
mkdir "$place/empty"
cd "$place/empty"
env -i PATH="$place/bin" waybill demo --keep >../demo.log 2>&1 &
demo=$!
until grep -qs /login/link ../demo.log || [ ! -e "/proc/$demo" ]; do sleep 1; done
cat ../demo.log
link=$(grep -o 'http[^ ]*/login/link[^ ]*' ../demo.log)
"$tools/node" "$tools/browser.js" "$link" - everyPage phoneCall
kill "$demo"
wait "$demo"
