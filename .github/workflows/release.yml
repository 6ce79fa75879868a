# Drafts a release from a tag, and pushes no image. Checked with actionlint; it has not run on GitHub yet.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
jobs:
  long:
    # The same kind of machine as for ci.yml.
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 180
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
      - run: |
          # shellcheck source=/dev/null
          . .ci/install
          cargo-deny --locked check advisories
          cargo xtask test --long
  draft:
    needs: long
    # A newer system would make the programs need a newer glibc.
    runs-on: ubuntu-22.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: The tag names this version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: sudo apt-get update && sudo apt-get install --yes iptables
      - run: rustup toolchain install
      - run: cargo xtask dist --profile-guided
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes "See CHANGELOG.md." target/dist/*
        env:
          GH_TOKEN: ${{ github.token }}
