#!/usr/bin/env bash
# At a release: writes the outside callers of this checkout's two libraries into tests/released/callers, and lists its API's schemas.
set -euo pipefail
cd "$(dirname "$0")/../.."

[ $# -eq 1 ] || { echo "usage: $0 VERSION" >&2; exit 2; }
# A stable rustdoc writes JSON only with this variable. Set for Cargo itself, it would have all dependencies built again.
mkdir -p target
cat >target/rustdoc-json <<'WRAPPER'
#!/bin/sh
RUSTC_BOOTSTRAP=1 exec rustdoc -Zunstable-options --output-format json "$@"
WRAPPER
chmod +x target/rustdoc-json
export RUSTDOC=$PWD/target/rustdoc-json
cargo doc --lib --no-deps
cargo doc --lib --no-deps -p waybill-guest --all-features
rm tests/released/callers/*.rs
for library in waybill waybill_guest; do
    python3 tests/released/write_caller.py target/doc "$library" >"tests/released/callers/$library-$1.rs"
done
# Generated clients name their types after the schemas of the OpenAPI document.
python3 - >tests/released/openapi-schemas.txt <<'PYTHON'
import json

with open("docs/openapi.json") as document:
    for name, schema in sorted(json.load(document)["components"]["schemas"].items()):
        print(name, *sorted(schema.get("properties", [])))
PYTHON
