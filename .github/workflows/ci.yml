# Runs the gate for each change. The workflow full.yml calls this one to run all other checks on the same kind of machine.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:
    inputs:
      full:
        description: Run `.ci/run full release` in place of the gate.
        type: boolean
        default: false

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.full && 300 || 90 }}
    container:
      image: rust:1.100-bookworm
      # The tests mount file systems, wait for orphaned processes to be reaped, and keep PostgreSQL in /dev/shm.
      options: --privileged --init --shm-size=4g
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - name: Make room for the build by deleting the runner's Android and .NET kits
        if: runner.environment == 'github-hosted'
        run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v7
        with:
          # The upgrade check builds released commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Let git read a checkout that belongs to the runner
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install clippy, rustfmt and nextest
        run: |
          rustup component add clippy rustfmt
          programs=$(tests/setup.sh nextest)
          ln -s "$programs/cargo-nextest" /usr/local/bin
      # Each run has a new machine, so the cache would only take up space.
      - run: WAYBILL_CI_CACHE='' bash .ci/run ${{ inputs.full && 'full release' || '' }}
      - name: Keep the steps and databases of the simulation's seeds
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: simulation
          path: target/simulation
          if-no-files-found: ignore
