# Checked with actionlint; it has not run on GitHub yet.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      RUSTC_WORKSPACE_WRAPPER: clippy-driver
    steps:
      - uses: actions/checkout@v5
      - run: cargo fmt --all --check
      - run: cargo xtask test --portable
  all:
    if: github.event_name == 'push' && vars.ROOT_RUNNER == 'true'
    # A disposable Debian 12 machine with rustup and micromamba, whose runner is root. GitHub hosts no Debian.
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: .ci/run
