# The tests that take too long for every change, each part on a machine of its own.
name: Long tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        part: [tests, sim, faults, overload, upgrade, kube, fuzz, crates]
    uses: ./.github/workflows/ci.yaml
    with:
      command: cargo xtask long ${{ matrix.part }}
