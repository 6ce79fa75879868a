# Publishes a tag: image and chart in the repository's registry, and the packages in a release.
# Checked with actionlint; it has not run on GitHub yet.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: write
  packages: write
jobs:
  publish:
    runs-on: ubuntu-24.04
    # Debian's mirrors have both architectures, and its glibc is old enough for the packages.
    container: rust:1-bookworm
    timeout-minutes: 300
    defaults:
      run:
        shell: bash
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: The tag names this version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: azure/setup-helm@v4
      - run: apt-get update && apt-get install --yes gcc-aarch64-linux-gnu gh iptables libc6-dev-arm64-cross skopeo
      - run: rustup toolchain install && rustup target add aarch64-unknown-linux-gnu
      - name: Log in
        run: |
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - run: cargo xtask dist --arch amd64,arm64 --profile-guided --image "ghcr.io/${GITHUB_REPOSITORY,,}" --push
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes "See CHANGELOG.md." target/dist/*
