name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  # The gate and the second stage, on the tagged commit and without a cache.
  test:
    strategy:
      matrix:
        stage: [run, nightly]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    permissions:
      contents: read
    container:
      image: rust:1-bookworm
      # The fault tests create network namespaces, and --init reaps the processes that they kill.
      options: --privileged --init
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0 # The second stage builds earlier releases.
      - run: .ci/prepare-container
      - run: .ci/${{ matrix.stage }}

  # Fails on a known vulnerability in a dependency, and also if the database of advisories cannot be fetched.
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: |
          . scripts/lib/install.sh
          need_program cargo-deny 0.19.0
          cargo deny --locked check advisories

  # Restores no cache, so that the published files depend on no earlier run.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    # scripts/release/build-packages needs Debian 12 or later. The image provides rustup, and rust-toolchain.toml selects the compiler.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: scripts/release/check-tag "$GITHUB_REF_NAME"
      # Without this target, the build would fall back to glibc, whose license differs.
      - run: rustup target add x86_64-unknown-linux-musl
      - name: Build the packages
        env:
          # Optional. The default is the author of the tagged commit.
          PEER_MAINTAINER: ${{ vars.PEER_MAINTAINER }}
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          scripts/release/build-packages
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: packages
          path: target/package/
          if-no-files-found: error

  # A separate job, so that the build scripts of dependencies never run with permission to sign or publish.
  publish:
    needs: [test, advisories, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # Creates the release.
      id-token: write # Signs the provenance.
      attestations: write # Stores the provenance.
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          name: packages
          path: target/package
      - id: provenance
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: target/package/*
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
          PROVENANCE: ${{ steps.provenance.outputs.bundle-path }}
        run: scripts/release/publish "$GITHUB_REF_NAME" target/package "$PROVENANCE"
