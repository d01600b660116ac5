# Makes and checks the downloads on both processors. For a tag, it attests them and attaches them to a draft of the release, which a person publishes.
name: Release

on:
  push:
    tags: ["v[0-9]+.*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  advisories:
    uses: ./.github/workflows/advisories.yml

  full:
    uses: ./.github/workflows/full.yml

  dist:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      # A program that is built on Debian 12 runs with glibc 2.34 and later.
      image: rust:1.100-bookworm
      # The image is made, and each download checked, in a root with its own mounts, processes and network.
      options: --privileged
    steps:
      - uses: actions/checkout@v7
        with:
          # The Debian package's version counts the commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Let git read a checkout that belongs to the runner
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make dist dist-check chart-check
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error
          compression-level: 0

  draft:
    if: github.ref_type == 'tag'
    needs: [advisories, full, dist]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    # Only this job can sign, and it runs no code of Waybill or its dependencies.
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
      - name: Join the downloads and their checksums
        run: |
          mkdir release
          mv dist-*/waybill* release
          cat dist-*/SHA256SUMS >release/SHA256SUMS
          cd release
          sha256sum --check SHA256SUMS
      - name: Attest where each file was built
        uses: actions/attest@v4
        with:
          subject-path: release/*
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag --title "Waybill ${GITHUB_REF_NAME#v}" \
            --notes 'CHANGELOG.md says what has changed, and docs/guides/operation/install.md which file to take. Both are in the tarball.'
