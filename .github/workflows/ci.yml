# NOT RUN: this workflow has never been executed.
name: ci

on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch: # also runs the release check

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'workflow_dispatch' && 180 || 20 }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the release check takes earlier releases from git
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - if: github.event_name != 'workflow_dispatch'
        run: bash .ci/run
      - if: github.event_name == 'workflow_dispatch'
        run: python3 -m venv .venv && .venv/bin/python -m tools.release.check # its first part fills .venv
      - if: failure() && github.event_name == 'workflow_dispatch'
        run: tail -n 200 build/release/*.log
