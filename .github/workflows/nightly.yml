name: Nightly

on:
  schedule:
    - cron: "17 18 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly

jobs:
  second-stage:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      # The scripts install Debian packages. The image provides rustup, and rust-toolchain.toml selects the compiler.
      image: rust:1-bookworm
      # The fault tests create network namespaces, and --init reaps the processes that they kill.
      options: --privileged --init
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0 # The second stage builds earlier releases.
      - run: .ci/prepare-container
      - uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cache/peer/ci
            /usr/local/cargo/registry
          key: ci-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      - run: .ci/nightly
