# Runs the checks that the gate leaves out, in the release profile, every night. The release workflow also calls this.
name: Full checks

on:
  schedule:
    - cron: "41 1 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/ci.yml
    with:
      full: true
