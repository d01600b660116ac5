#!/usr/bin/env bash
# Sets up and runs one of the two parts of the tests, in a Cargo profile. It stops its PostgreSQL at the end, also on Ctrl-C.
#
#   tests/run.sh core PROFILE   `make test`: the unit tests, the suite, and the program's tests of the guarantees, the README and released databases
#   tests/run.sh rest PROFILE   `make test-rest`: all others, except the long checks
set -euo pipefail
cd "$(dirname "$0")/.."

case "$#:${1:-}:${2:-}" in
    2:core:dev | 2:core:release | 2:rest:dev | 2:rest:release) part=$1 profile=$2 ;;
    *) echo "usage: $0 core|rest dev|release" >&2 && exit 2 ;;
esac

# The program's core tests have one of these in their name. A guarantee that lists CAN-04 selects `can_04_`.
mapfile -t core_of_program < <(grep '^ *Tests: ' docs/reference/guarantees.md | grep -oE '[A-Z]{3}-[0-9]{2}' | sort -u | tr 'A-Z-' 'a-z_' | sed 's/$/_/')
core_of_program+=(quick_start:: tutorial:: proof::checker:: proof::mutants:: database::released::)
# These would be core tests, but chaos occupies the machine for minutes, and the others need further tools.
costly=(proof::chaos:: languages:: azurite_ row_03_a_balance_finds prb_01_a_file_that_failed)

any_of() { (IFS='|' && echo "test(/$*/)"); }

# Further options of Cargo for the commands that run tests.
confined=()

# Gives each test a PATH with only the programs of the core set-up, so that a test which needs another one fails on every
# machine. tests/kit/tools.rs does the same for tools that a test names by their path.
confine_to_core_programs() {
    local names name found
    # It is outside the checkout, because some tests run programs under another account.
    programs=$(mktemp -d)
    chmod 755 "$programs"
    mapfile -t names < <(grep -v '^#' tests/core-programs.txt | xargs -n 1)
    for name in "${names[@]}"; do
        if found=$(PATH=$PATH:/usr/sbin type -P "$name"); then ln -s "$found" "$programs/$name"; fi
    done
    # The shim of a version manager such as pyenv would need its old PATH.
    ln -sf "$(python3 -c 'import sys; print(sys.executable)')" "$programs/python3"
    confined=(--config "target.'cfg(all())'.runner = ['env', 'PATH=$programs', 'TEST_CORE_PROGRAMS=$programs']")
}

with_nextest() {
    local filter
    filter="(not binary(installed) | $(any_of "${core_of_program[@]}")) - $(any_of "${costly[@]}")"
    if [ "$part" = rest ]; then filter="not ($filter)"; fi
    cargo nextest run "${confined[@]}" --cargo-profile "$profile" ${CI:+--profile ci} --filterset "$filter"
}

without_nextest() {
    local run=(cargo test "${confined[@]}" --profile "$profile" --quiet)
    if [ "$part" = core ]; then
        "${run[@]}" --lib --bins --test suite --test released -- "${costly[@]/#/--skip=}"
        "${run[@]}" --test installed -- "${core_of_program[@]}" "${costly[@]/#/--skip=}"
    else
        "${run[@]}" --test suite --test installed -- "${costly[@]}"
        "${run[@]}" --test installed -- "${core_of_program[@]/#/--skip=}" "${costly[@]/#/--skip=}"
    fi
}

exec </dev/null
programs=
trap 'rm -rf "$programs"; tests/setup.sh stop' EXIT
trap 'exit 130' INT TERM
if [ "$part" = core ]; then
    tests/setup.sh core
    confine_to_core_programs
else
    tests/setup.sh
    # Plugins are built by tests, too, with the Node.js that their compiler needs (plugins/build-interpreted.sh).
    if [ -x target/node/node ]; then export PATH=$PWD/target/node:$PATH; fi
fi
tests/setup.sh services

# A host compiles plugins at low priority, which on a busy machine can take longer than a test waits. So the larger
# built-in ones are compiled now, each through an example that uses it.
cargo build --profile "$profile" --bins --tests
for example in northwind sepa aldgate castell; do
    XDG_CACHE_HOME=$PWD/target/cache "target/${profile/dev/debug}/waybill" plugin inspect "plugins/bundles/$example" >/dev/null
done

# For the same reason the tests run close to the lowest priority, so that a host's compiler is not far below them.
if [ "$(nice)" -lt 18 ]; then renice --priority 18 --pid $$ >/dev/null; fi

if [ -z "${TEST_WITHOUT_NEXTEST:-}" ] && cargo nextest --version >/dev/null 2>&1; then with_nextest; else without_nextest; fi

if [ "$part" = core ]; then
    # The plugins' unit tests, compiled for this machine.
    cargo test "${confined[@]}" --quiet -p waybill-guest -p '*-builder' -p '*-destination' -p csv-answers -p pain002-answers -p x12-answers \
        -p json-answers -p xml-answers -p camt054-answers -p nacha-answers -p fixed-width-answers
else
    cargo test --profile "$profile" --doc --quiet
fi
