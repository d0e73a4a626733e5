name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    # The scripts need Debian. The tests need root, cgroups, and a /tmp that is no overlay file system.
    container:
      image: rust:bookworm
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install && rustup target add wasm32-wasip1 wasm32-wasip2
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/wsw-target
            ~/.cache/wsw/nextest
          key: build-${{ hashFiles('rust-toolchain.toml', 'Cargo.toml', 'Cargo.lock') }}
      - run: .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-results
          path: target/test-results

  macos-client:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: make client
