# The targets of .ci/run as parallel jobs, and a smoke test on macOS.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [test-desktop, test-long, test-timed, test-pure, try-pythons, lint, docs]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests run released commits
      - uses: ./.github/actions/setup
      - run: make ${{ matrix.target }}

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/setup
      - run: make smoke
