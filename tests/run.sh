#!/usr/bin/env bash
# `make test`: set-up, services, all tests; what it started is stopped at the end, also on Ctrl-C.
set -euo pipefail
cd "$(dirname "$0")/.."

tests/setup.sh
# Plugins are built by tests, too, with the Node.js that their compiler needs (plugins/build-interpreted.sh).
if [ -x target/node/node ]; then export PATH=$PWD/target/node:$PATH; fi
tests/setup.sh services
trap 'tests/setup.sh stop' EXIT
trap 'exit 130' INT TERM

# A host compiles plugins at low priority, which on a busy machine can take longer than a test waits. So the larger
# built-in ones are compiled now, each through an example that uses it.
cargo build --release --bins --tests
for example in northwind sepa aldgate castell; do
    XDG_CACHE_HOME=$PWD/target/cache target/release/waybill plugin inspect "plugins/bundles/$example" >/dev/null
done

# For the same reason the tests run close to the lowest priority, so that a host's compiler is not far below them.
if [ "$(nice)" -lt 15 ]; then renice --priority 15 --pid $$ >/dev/null; fi

# The plugins' own tests, compiled for this machine.
test_plugins() {
    cargo test --quiet -p waybill-guest -p '*-builder' -p '*-destination' -p csv-answers -p pain002-answers -p x12-answers \
        -p json-answers -p xml-answers -p fixed-width-answers </dev/null
}

# nextest runs no documentation tests.
test_documentation() { cargo test --release --doc --quiet </dev/null; }

if ! cargo nextest --version >/dev/null 2>&1 && [ -z "${CI:-}" ]; then
    cargo test --release --quiet "$@" </dev/null
    test_plugins
    exit
fi
profile=default
if [ -n "${CI:-}" ]; then profile=ci; fi
cargo nextest run --release --profile "$profile" "$@" </dev/null
if [ $# -gt 0 ]; then exit; fi
test_plugins
test_documentation
