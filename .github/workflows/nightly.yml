# The deep tier. It derives its seeds from the date, and prints the command that reproduces a failure.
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
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests run released commits
      - uses: ./.github/actions/setup
      - run: make test-deep
