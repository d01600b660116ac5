# Builds and tests this bundle on GitHub. It expects the bundle at the root of the repository.
#
# Set two variables under Settings > Secrets and variables > Actions:
#   WAYBILL_URL     the address of the release's tarball, waybill-VERSION-linux-x86_64.tar.gz
#   WAYBILL_SHA256  its checksum, from the release's SHA256SUMS
name: Bundle

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    # This image has rustup and Python.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install Waybill
        working-directory: ${{ runner.temp }}
        env:
          WAYBILL_URL: ${{ vars.WAYBILL_URL }}
          WAYBILL_SHA256: ${{ vars.WAYBILL_SHA256 }}
        run: |
          curl --fail --silent --show-error --location --output waybill.tar.gz "${WAYBILL_URL:?set this variable in the repository}"
          echo "${WAYBILL_SHA256:?set this variable in the repository}  waybill.tar.gz" | sha256sum --check
          mkdir waybill
          tar --extract --file waybill.tar.gz --strip-components 1 --directory waybill
          echo "$PWD/waybill" >>"$GITHUB_PATH"
@BUILD@
      - run: waybill plugin test .
      - run: waybill plugin inspect .
      - name: Keep the tested plugins, and the manifest that pins them
        uses: actions/upload-artifact@v7
        with:
          name: bundle
          path: |
            partner.toml
            *.wasm
