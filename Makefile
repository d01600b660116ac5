# Everything is in scripts that can be run by hand; this names them. `make help` lists what there is.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.PHONY: help demo test check mutants-sql services plugins prepare lint clean-services package package-check hosts-check scale-check bench-api bench-build bench-console screenshots

help: ## This list.
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## (.*)/  make \1|\2/' | column -t -s '|'

demo: ## A delivery from beginning to end, with a private PostgreSQL and private OpenSSH servers.
	@tests/setup.sh packages
	@cargo run --release --bin waybill -- demo

test: ## All set-up, then all tests. Stops at the end what it started.
	@tests/run.sh

check: ## Formatting, lints and unit tests of the crates that you changed, or of CRATES="store rules".
	@tests/check.sh $(CRATES)

package: ## A Debian package, in target/package.
	@cargo build --release --locked --bin waybill
	@deploy/package.sh

package-check: package ## Installs it in a new Debian root, and delivers a file there. Needs root.
	@deploy/package-check.sh

hosts-check: ## Three hosts deliver 2,000 jobs under faults, once with each broker.
	@tests/setup.sh packages
	@cargo nextest run --release --profile long --run-ignored only --no-capture hosts_check::

scale-check: ## The pages that the frequent statements read at ten million jobs.
	@tests/setup.sh packages
	@cargo nextest run --release --profile long --run-ignored only --no-capture store::large::

bench-api: ## Creations a second over HTTP, beside pgbench.
	@cargo build --release --bin waybill
	@tests/bench/creations.sh

bench-console: ## Pages at a million jobs, beside their limit.
	@cargo build --release --bin waybill
	@tests/bench/console.sh

screenshots: ## Pictures of every page in target/screenshots, and those of docs/console.md.
	@SCREENSHOTS=$$PWD/target/screenshots tests/installed.sh
	@cp target/screenshots/{overview,job}-light.png docs/pictures/

bench-build: ## A million rows to CSV, beside psql's COPY.
	@cargo build --release --bin waybill
	@tests/bench/build.sh

mutants-sql: ## Takes each predicate of each SQL statement out and expects a test to fail. Long; goes on where it stopped.
	@tests/setup.sh
	@tests/setup.sh services
	@cargo run --release --example mutants-sql -- $(ARGUMENTS)

services: ## Starts the tests' PostgreSQL and leaves it running; `make clean-services` ends it.
	@tests/setup.sh packages
	@tests/setup.sh services

plugins: ## Builds the plugins into target/plugins.
	@tests/setup.sh packages
	@tests/setup.sh plugins

prepare: ## Checks every SQL statement against the schema of migrations/ and writes .sqlx anew.
	@tests/prepare.sh

lint: ## Formatting and lints; nothing is changed.
	@cargo fmt --all --check
	@cargo clippy --release --all-targets -- -D warnings
	@plugins/lint.sh
	@shellcheck .ci/run tests/*.sh tests/bench/*.sh plugins/*.sh host/console/vendor/*.sh deploy/*.sh deploy/debian/{postinst,prerm,waybill-admin}
	@promtool check rules deploy/alerts.yml
	@tests/setup.sh tools
	@target/tools/python/bin/ruff check --quiet --no-cache tests/tools tests/servers plugins/python/*.py
	@target/tools/node/node_modules/.bin/biome lint --error-on-warnings tests/tools plugins/javascript/*.js
	@target/tools/node/node_modules/.bin/biome check --error-on-warnings host/console/assets tests/tools/{browser,flows}.js
	@target/tools/node/node_modules/.bin/tsc --noEmit --allowJs --checkJs --strict --target es2022 --module es2022 host/console/assets/*.{js,ts}

clean-services: ## Stops the tests' PostgreSQL and removes its data.
	@tests/setup.sh clean
