# Everything is in scripts that can be run by hand; this names them. `make help` lists what there is.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.PHONY: help program demo test test-rest test-installed test-all quick upgrade-check check mutants-sql services plugins prepare clippy lint rustdoc deny advisories clean-services package dist dist-check machine-check package-check chart-check examples simulation ledger-simulation crash-matrix chaos fuzz mysql-check large-object-check scale-check plan-check bench bench-quick bench-api bench-edit bench-console screenshots

# Cargo's profile for the demo, the tests and the checks of CI: dev builds quickly, and release is what users install.
PROFILE = dev
BUILT_PROGRAM = $(CURDIR)/target/$(PROFILE:dev=debug)/waybill

# What `cargo clippy -- -D warnings` sets. With it, `cargo doc` takes our crates as clippy has checked them, and does not check them again.
AS_CLIPPY = RUSTC_WORKSPACE_WRAPPER=$$(rustc --print sysroot)/bin/clippy-driver CLIPPY_ARGS=-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__

# The headings of `make help`, in order. A target with a description that is not named here is listed last.
define HELP_HEADINGS
Every day: quick check test lint prepare demo
More tests and checks: test-rest test-installed test-all upgrade-check plan-check examples rustdoc deny advisories
Tests that inject failures: simulation ledger-simulation crash-matrix chaos fuzz mutants-sql
Other long checks: mysql-check large-object-check scale-check
Benchmarks: bench bench-quick bench-api bench-edit bench-console
Packages and releases: package dist dist-check machine-check chart-check screenshots
Set-up: services clean-services plugins
endef

help: export HEADINGS = $(HELP_HEADINGS)
help:
	@awk -F ':.*## ' ' \
	    function show(name) { printf "  make %-19s %s\n", name, about[name]; delete about[name] } \
	    /^[a-z-]+:.*## / { about[$$1] = $$2 } \
	    END { \
	        groups = split(ENVIRON["HEADINGS"], group, "\n"); \
	        for (g = 1; g <= groups; g++) { \
	            split(group[g], part, ": "); print (g > 1 ? "\n" : "") part[1] ":"; \
	            names = split(part[2], name, " "); for (n = 1; n <= names; n++) show(name[n]) \
	        } \
	        for (other in about) { if (!others++) print "\nOthers:"; show(other) } \
	    }' $(MAKEFILE_LIST)

program:
	@tests/setup.sh demo
	@cargo build --profile $(PROFILE) --bin waybill

demo: ## Delivers files while servers and workers fail. ARGUMENTS=--keep leaves the console running.
	@tests/setup.sh demo
	@cargo run --profile $(PROFILE) --bin waybill -- demo $(ARGUMENTS)

test: ## Sets up and runs the core tests, which cover every guarantee.
	@tests/run.sh core $(PROFILE)

test-rest: ## Runs the other tests, except the long checks. Their set-up adds a browser, Node.js and further tools.
	@tests/run.sh rest $(PROFILE)

test-installed: ## Installs the program, runs its demo without a compiler, and opens every page of the console in Chromium.
	@tests/installed.sh $(PROFILE)

test-all: PROFILE = release
test-all: test test-rest chart-check ## Also tests further servers, a second PostgreSQL, Helm, and plugins in other languages or with libraries. Needs micromamba.
	@tests/wide.sh

quick: ## Runs some tests after an edit: TESTS='--test suite functions::'. Needs nextest.
	@tests/quick.sh $(TESTS)

upgrade-check: program ## Builds the latest release, migrates under its running host, and recovers from its journal.
	@tests/released/build.sh $(PROFILE)
	@TEST_PROFILE=$(PROFILE) tests/long.sh --run-ignored only database::released_host::

check: ## Checks formatting, lints and unit tests of the crates in host/ with uncommitted changes, or of CRATES="store rules".
	@tests/check.sh $(CRATES)

package: ## A Debian package, in target/package. PROGRAM=PATH packs a program that is already built.
	@$(if $(PROGRAM),,cargo build --release --locked --bin waybill)
	@deploy/package.sh

dist: package ## The tarball, the Debian and conda packages, the image, the SBOMs and SHA256SUMS, in target/dist. Needs micromamba.
	@tests/setup.sh dist
	@deploy/dist.sh

dist-check: dist ## Installs each download in a new Debian root and delivers a file, validates the SBOMs, and lints the workflows. Needs root.
	@tests/setup.sh dist-check
	@target/tools/actionlint/actionlint .github/workflows/*.yml
	@deploy/dist-check.sh

package-check: dist-check

machine-check: dist ## Tries an upgrade, the units, power cuts and Docker in a virtual machine, or only PARTS="service power". Needs root.
	@tests/setup.sh machine-check
	@PROFILE=$(PROFILE) deploy/machine/check.sh $(PARTS)

chart-check: ## Lints the Helm chart, and validates what it renders. Needs helm or micromamba.
	@tests/setup.sh tools
	@tests/setup.sh helm
	@deploy/chart-check.sh

examples: ## Builds the bundles of plugins/examples with their libraries, and has outside tools judge them.
	@tests/setup.sh examples
	@tests/long.sh --run-ignored only plugin_commands::

simulation: program ## Real hosts with simulated partners and operators: ARGUMENTS='--seeds 1-999 --minutes 30', or --mutants.
	@tests/setup.sh simulation
	@WAYBILL="$(BUILT_PROGRAM)" PYTHONPATH=tests/bench target/bench/python/bin/python -B tests/simulation/main.py $(ARGUMENTS)

ledger-simulation: ## A year of the ledger alone, with replicas and damaged journals, for each of SEEDS=1-200, or SEEDS=36,71.
	@SEEDS=$(or $(SEEDS),1-200) tests/long.sh simulation::

crash-matrix: ## Every point of a delivery with kill, freeze and cut. About 20 minutes.
	@tests/long.sh --run-ignored only del_11_every_cell

chaos: ## Three hosts under random clients and faults, with SEED=1 for MINUTES=20. Needs root.
	@CHAOS_SEED=$(or $(SEED),1) CHAOS_MINUTES=$(or $(MINUTES),20) tests/long.sh proof::chaos::

fuzz: ## Our parsers and the readers of answers on random input, each for MINUTES=1, from a new SEED.
	@FUZZ_SEED=$(or $(SEED),$$SRANDOM) FUZZ_SECONDS=$$((60 * $(or $(MINUTES),1))) tests/long.sh $(addprefix -p ,waybill-tests waybill-remote waybill-source pain002-answers x12-answers csv-answers json-answers xml-answers camt054-answers nacha-answers fixed-width-answers) fuzz::

mysql-check: ## The tests that use MariaDB, with conda-forge's MySQL in its place.
	@programs=$$(tests/setup.sh mysql); TEST_MYSQL=$$programs tests/long.sh --run-ignored all mysql

large-object-check: ## A file of more than 5 GiB, in parts to MinIO. Needs micromamba and 11 GiB of disk.
	@tests/setup.sh stores
	@tests/long.sh --run-ignored only a_file_past_5_gib

scale-check: ## The pages that the frequent statements read at ten million jobs.
	@tests/long.sh --run-ignored only store::large::

plan-check: program ## The work of each statement about rows and answers at two sizes, with no, fresh and stale statistics.
	@tests/setup.sh bench
	@WAYBILL="$(BUILT_PROGRAM)" target/bench/python/bin/python -B tests/bench/plans.py $(ARGUMENTS)

bench: ## All of docs/reference/benchmarks.md, or some groups: ARGUMENTS="files rows". Allow two hours.
	@tests/setup.sh
	@tests/setup.sh plugins
	@tests/bench/run.sh $(ARGUMENTS)

bench-quick: ## The same benchmarks at small sizes.
	@tests/bench/run.sh --quick $(ARGUMENTS)

bench-api: ## Jobs created per second over HTTP, compared with pgbench.
	@cargo build --release --bin waybill
	@tests/bench/creations.sh

bench-edit: ## The time from an edit of a plugin in JavaScript or Python to the result of its test.
	@cargo build --release --bin waybill
	@python3 -B tests/bench/edit_loop.py target/release/waybill $(ARGUMENTS)

bench-console: ## The time of the console's pages at a million jobs, compared with their limit.
	@cargo build --release --bin waybill
	@tests/bench/console.sh

screenshots: ## Pictures of every page in target/screenshots, and those of docs/guides/deliveries/today.md.
	@SCREENSHOTS=$$PWD/target/screenshots tests/installed.sh $(PROFILE)
	@cp target/screenshots/{day,job}-light.png docs/pictures/

mutants-sql: ## Disables each condition of each SQL statement and function, and expects a test to fail. Resumes where it stopped.
	@tests/setup.sh
	@tests/setup.sh services
	@cargo run --release --example mutants-sql -- $(ARGUMENTS)

services: ## Starts the tests' PostgreSQL and leaves it running; `make clean-services` ends it.
	@tests/setup.sh packages
	@tests/setup.sh services

plugins: ## Builds the plugins into target/plugins.
	@tests/setup.sh packages
	@tests/setup.sh plugins

prepare: ## Checks all SQL, and regenerates .sqlx, schema.sql and tests/messages.
	@tests/prepare.sh

clippy:
	@cargo clippy --all-targets -- -D warnings
	@cargo clippy -p waybill -p waybill-tests -p bench-probe --example bench-probe -- -D warnings
	@cargo clippy --quiet --locked --manifest-path host/postgres/no-roots/Cargo.toml --target-dir target -- -D warnings
	@plugins/lint.sh

lint: clippy ## Checks formatting, lints and types in all languages, and changes nothing.
	@tests/setup.sh gate
	@cargo fmt --all --check
	@rustfmt --check --edition 2024 plugins/examples/*/*/src/lib.rs host/src/cli/plugin/template/rust/*.rs.txt host/postgres/no-roots/src/lib.rs
	@shellcheck .ci/run .ci/cache .cargo/*.sh tests/*.sh tests/bench/*.sh tests/released/*.sh plugins/*.sh host/console/vendor/*.sh deploy/*.sh deploy/debian/{postinst,prerm,waybill-admin}
	@shellcheck deploy/machine/*.sh deploy/machine/guest/*.sh deploy/machine/guest/stand-ins/{make,start-postgres}
	@promtool check rules deploy/alerts.yml
	@promtool test rules tests/alerts.yml
	@target/tools/python/bin/ruff check --quiet --no-cache deploy tests/bench tests/simulation tests/tools tests/servers tests/released tests/examples plugins/python/*.py plugins/examples/{workbook,workbook-answers,http-signatures} host/src/cli/plugin/build/python host/tests/installed/plugin_commands/mistakes.py
	@target/tools/python/bin/ruff check --quiet --no-cache --line-length 120 host/src/cli/plugin/template/python plugins/libraries host/tests/installed/plugin_commands/library.py
	@target/bench/python/bin/mypy --cache-dir target/bench/mypy --disallow-untyped-defs tests/bench tests/released tests/tools/write_schema.py tests/tools/messages.py tests/tools/kubelet.py tests/tools/chart_references.py
	@target/bench/python/bin/mypy --cache-dir target/bench/mypy --disallow-untyped-defs --ignore-missing-imports plugins/examples/workbook/builder plugins/examples/workbook-answers/*.py plugins/examples/http-signatures/destination
	@target/bench/python/bin/mypy --cache-dir target/bench/mypy --disallow-untyped-defs --ignore-missing-imports host/src/cli/plugin/{build,template}/python plugins/libraries/*.py host/tests/installed/plugin_commands/library.py
	@target/bench/python/bin/mypy --cache-dir target/bench/mypy --disallow-untyped-defs --ignore-missing-imports tests/tools/clients
	@target/tools/node/node_modules/.bin/biome lint --error-on-warnings tests/bench tests/tools plugins/javascript/*.js host/src/cli/plugin/template/javascript/*.js
	@target/tools/node/node_modules/.bin/biome check --error-on-warnings host/console/assets tests/tools/{browser,flows}.js tests/tools/clients/*.ts
	@target/tools/node/node_modules/.bin/tsc --noEmit --allowJs --checkJs --strict --target es2022 --module es2022 host/console/assets/*.{js,ts}
	@target/tools/node/node_modules/.bin/biome check --error-on-warnings host/src/cli/plugin/{build/javascript/*.js,template/typescript/*.ts} plugins/libraries/*.js plugins/examples/*/answers/*.ts host/tests/installed/plugin_commands/*.{js,ts}
	@plugins/lint-typescript.sh

rustdoc: ## Builds the documentation of the crates, and fails on a warning such as a broken link.
	@$(AS_CLIPPY) RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps --document-private-items
	@RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps -p waybill-guest --all-features

deny: ## Checks the licenses and sources of all dependencies, and that no banned crate is among them.
	@cargo fetch --quiet --locked
	@programs=$$(tests/setup.sh cargo-deny) && "$$programs/cargo-deny" --offline check bans licenses sources

advisories: ## Downloads the RustSec database, and checks the dependencies of the program, plugins, tests and examples against it.
	@tests/advisories.sh $(ARGUMENTS)

clean-services: ## Stops the tests' PostgreSQL and removes its data.
	@tests/setup.sh clean
