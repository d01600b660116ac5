#!/usr/bin/env bash
# Installs the program as the README says, and runs its demo in an empty directory, with no compiler on the PATH and
# nothing of Cargo's in the environment. host/tests/installed does the same with the quick start.
set -euo pipefail
cd "$(dirname "$0")/.."

place=$(mktemp -d)
trap 'rm -rf "$place"' EXIT
chmod 755 "$place"
cargo install --locked --path host --root "$place" --quiet
for tool in psql sftp ssh ssh-keygen; do ln -s "$(command -v "$tool")" "$place/bin/"; done
mkdir "$place/empty"
cd "$place/empty"
env -i PATH="$place/bin" waybill demo
