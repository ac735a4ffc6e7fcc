# The deep tier, one job for each part. It derives its seeds from the date, and prints the command that reproduces a failure.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deep:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part:
          - test-long DEPTH=deep
          - test-timed DEPTH=deep
          - sim-long
          - differential AGAINST=redis-server
          - differential AGAINST=redis8
          - differential AGAINST=valkey
          - applications
          - applications ARGS=--groups
          - applications ARGS=--spread
          - applications ARGS=--prefix
          - applications ARGS=--backlog
          - test-hypothesis
          - fuzz
          - sanitize
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests run released commits
      - uses: ./.github/actions/setup
      - run: make test-deep
        env:
          DEEP_PART: ${{ matrix.part }}

  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # one test builds the image of a release
      - uses: ./.github/actions/setup
      - run: make test-containers
