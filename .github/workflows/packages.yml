name: Packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # scripts/release/build-packages needs Debian 12 or later. The image provides rustup, and rust-toolchain.toml selects the compiler.
    container: rust:1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version in Cargo.toml
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
      - name: Build the packages
        env:
          # Optional. The default is the author of the tagged commit.
          PEER_MAINTAINER: ${{ vars.PEER_MAINTAINER }}
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          scripts/release/build-packages
      - uses: actions/upload-artifact@v4
        with:
          name: peer-${{ github.ref_name }}-linux-x86_64
          path: target/package/
          if-no-files-found: error
