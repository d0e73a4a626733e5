name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  dist:
    runs-on: ubuntu-latest
    container: rust:bookworm
    strategy:
      matrix:
        include:
          - target: x86_64-unknown-linux-gnu
          - target: aarch64-unknown-linux-gnu
          - target: s390x-unknown-linux-gnu
          - target: armv7-unknown-linux-gnueabihf
          - target: armv7-unknown-linux-gnueabihf
            features: worker-only
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
      # The checkout belongs to another user, and the packages take their date from the commit.
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup toolchain install && rustup target add "$TARGET"
      - run: make dist CARGO_TARGET_DIR="$PWD/target" ${{ matrix.features && format('FEATURES={0}', matrix.features) }}
      # Not the bare binary, which has no licence notices.
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ strategy.job-index }}
          path: |
            target/dist/*.deb
            target/dist/*.rpm
            target/dist/*.tar.gz
          if-no-files-found: error

  attach:
    needs: dist
    runs-on: ubuntu-latest
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum wsw* >SHA256SUMS
      - run: gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --verify-tag --draft --notes "See CHANGELOG.md."
      - run: gh release upload "$GITHUB_REF_NAME" --clobber wsw* SHA256SUMS
