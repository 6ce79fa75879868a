# Checked with actionlint; it has not run on GitHub yet.
name: Long run
on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    # The same machine as for ci.yml.
    if: vars.ROOT_RUNNER == 'true'
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 720
    steps:
      - uses: actions/checkout@v5
      - run: |
          # shellcheck source=/dev/null
          . .ci/prepare
          # shellcheck source=/dev/null
          . .ci/install
          cargo-deny --locked check advisories
          cargo xtask test --long
