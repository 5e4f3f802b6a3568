name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The scripts install Debian packages. The image provides rustup, and rust-toolchain.toml selects the compiler.
      image: rust:1-bookworm
      # The fault tests create network namespaces, and --init reaps the processes that they kill.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install -y --no-install-recommends iproute2 jq procps python3
      - run: .ci/run

  # The README's two commands as a new user runs them: on Ubuntu, without root, and with the unoptimized build.
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/demo
      - run: scripts/test
