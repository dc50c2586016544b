# Runs `make test test-integration` on every change. Nightly builds run the slow tests, the kernel tests and the fuzzers.
# A vVERSION tag builds, tests and publishes a release, and a manual run does the same without publishing. See
# docs/tasks/releases.md.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # One compiler for the lints, the tests and the release.
  RUSTUP_TOOLCHAIN: 1.100.1
  CARGO_INCREMENTAL: 0
  CARGO_PROFILE_DEV_DEBUG: false

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      IS_RELEASE: ${{ github.ref_type == 'tag' || github.event_name == 'workflow_dispatch' }}
      TESTS: ${{ (github.event_name == 'pull_request' || github.event_name == 'push' && github.ref_type == 'branch') && 'test' || 'test-all' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal --component clippy,rustfmt
      - if: env.IS_RELEASE == 'false'
        uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
        with:
          key: ${{ env.TESTS }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: make compat-data
      - run: make check
      - name: Check that the baseline describes this release
        if: env.IS_RELEASE == 'true'
        run: make baseline && git diff --exit-code dev/baseline
      # GitHub sets CI, which makes tests fail when a prerequisite is missing.
      - run: make "$TESTS"
      - if: env.TESTS == 'test'
        run: make test-integration
      - if: env.TESTS == 'test-all'
        run: make mutants
      - name: Upload test timings
        if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: test-times
          path: target/nextest/*/junit.xml
      - name: Make kernel images readable for caching
        if: env.TESTS == 'test-all'
        run: sudo chown --recursive "$USER" target

  kernels:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal --target aarch64-unknown-linux-gnu
      - run: make test-kernels
      - if: ${{ !cancelled() }}
        run: make test-cost
      - name: Make console logs readable
        if: failure()
        run: sudo chown --recursive "$USER" target/kernels/runs
      - name: Upload console logs
        if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: kernel-consoles
          path: target/kernels/runs/*/*.log

  fuzz:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal
      - run: make compat-data
      - run: make fuzz
      - name: Upload crashing inputs
        if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: fuzz-crashes
          path: "**/fuzz/artifacts"

  build:
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # Debian 12 with rustup. The images ship this Debian release's C library.
    container:
      image: rust:1.100.1-bookworm
      # Required by buildah and by the release test's network namespace.
      options: --privileged
    env:
      # overlayfs can't be stacked on the container's own overlayfs.
      STORAGE_DRIVER: vfs
      SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
    outputs:
      # Later jobs download by ID, because any job could upload other files under the same name.
      artifact-id: ${{ steps.upload.outputs.artifact-id }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Check the version
        run: |
          source deploy/packages/common.sh
          [[ $GITHUB_REF_TYPE != tag || $GITHUB_REF_NAME == "v$version" ]] || fail "tag does not match Cargo.toml version $version"
          grep -qxF "## $version" CHANGELOG.md || fail "CHANGELOG.md has no section for $version"
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal --target aarch64-unknown-linux-gnu
      - run: make release REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
      - id: upload
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: |
            target/dist
            target/packages
      - run: make test-release

  test-artifacts:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        suite: [packages, chart, kernels]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          artifact-ids: ${{ needs.build.outputs.artifact-id }}
          path: target
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --no-self-update --profile minimal
      - if: matrix.suite == 'packages'
        run: dev/as-root.sh make test-packages
      - if: matrix.suite == 'chart'
        run: |
          # This suite also runs Rust tests against the agent's image.
          dev/setup.sh test-integration
          dev/setup.sh publish
          make build
          dev/as-root.sh make test-cluster
          dev/as-root.sh make test-cluster TESTS=release
      - if: matrix.suite == 'kernels'
        run: |
          dpkg-deb --extract target/dist/tiercel-agent_*_amd64.deb target/amd64
          dpkg-deb --extract target/dist/tiercel-agent_*_arm64.deb target/arm64
          make test-kernels TIERCEL_BIN_DIR=target/amd64/usr/bin TIERCEL_ARM64_BIN_DIR=target/arm64/usr/bin

  # The only job with secrets or write access. It must not compile anything or run what was built.
  publish:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [test, build, test-artifacts]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write # Creates the GitHub release.
      packages: write # Pushes the images and the chart.
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          artifact-ids: ${{ needs.build.outputs.artifact-id }}
          path: target
      - run: dev/setup.sh publish
      - name: Sign and push
        run: |
          .tools/release/bin/cosign login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          deploy/packages/sign.sh
          deploy/packages/publish.sh "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >published.txt
        env:
          COSIGN_KEY: env://COSIGN_PRIVATE_KEY
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
          GH_TOKEN: ${{ github.token }}
      - name: Create the GitHub release
        run: |
          echo "See the [changelog]($FILES_URL/CHANGELOG.md) and [how to verify a release]($FILES_URL/docs/tasks/releases.md)." >notes.md
          sed 's/^/* /' published.txt >>notes.md
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --notes-file notes.md target/dist/*
        env:
          FILES_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}
          GH_TOKEN: ${{ github.token }}
