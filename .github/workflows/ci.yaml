# Runs `make test` on every change. Nightly and tag builds run `make test-all` and the mutation tests instead, and
# nightly builds also run `make test-kernels` and `make test-cost`. A vVERSION tag then builds, tests and publishes a
# release; see docs/tasks/releases.md.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      TESTS: ${{ (github.event_name == 'schedule' || github.ref_type == 'tag') && 'test-all' || 'test' }}
      CARGO_INCREMENTAL: 0
      CARGO_PROFILE_DEV_DEBUG: false
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # Pin the toolchain, because new Clippy versions add lints.
      - run: rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt && rustup default 1.95
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ env.TESTS }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: make compat-data
      - run: make check
      # GitHub sets CI, which makes tests fail when a prerequisite is missing.
      - run: make "$TESTS"
      - if: env.TESTS == 'test-all'
        run: make mutants
      - name: Upload test timings
        if: always()
        uses: actions/upload-artifact@v4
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
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.95 --profile minimal --target aarch64-unknown-linux-gnu && rustup default 1.95
      - run: make test-kernels
      - if: ${{ !cancelled() }}
        run: make test-cost
      - name: Make console logs readable
        if: failure()
        run: sudo chown --recursive "$USER" target/kernels/runs
      - name: Upload console logs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: kernel-consoles
          path: target/kernels/runs/*/*.log

  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    # Provides the COSIGN_PRIVATE_KEY and COSIGN_PASSWORD secrets.
    environment: release
    permissions:
      contents: write
      packages: write
    # The images ship this Debian release's C library.
    container:
      image: debian:12
      # Required by buildah and by the release test's network namespace.
      options: --privileged
    env:
      # overlayfs can't be stacked on the container's own overlayfs.
      STORAGE_DRIVER: vfs
      SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
    steps:
      - run: apt-get update && apt-get install --yes --no-install-recommends bzip2 ca-certificates curl gh git make
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Check the tag
        run: |
          source deploy/packages/common.sh
          [ "$GITHUB_REF_NAME" = "v$version" ] || fail "tag does not match Cargo.toml version $version"
          git config --global --add safe.directory "$PWD"
          echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      # Run the first half of `make release` separately, so that crate build scripts never see the signing key.
      - run: make release-binaries
      - name: Create the release
        run: deploy/packages/release.sh "$REGISTRY"
        env:
          COSIGN_KEY: env://COSIGN_PRIVATE_KEY
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
      - run: make test-release
      - name: Publish
        run: |
          .tools/release/bin/cosign login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          deploy/packages/publish.sh "$REGISTRY" | sed 's/^/    /' >target/notes.md
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --notes-file target/notes.md target/dist/*
        env:
          COSIGN_KEY: env://COSIGN_PRIVATE_KEY
          COSIGN_PRIVATE_KEY: ${{ secrets.COSIGN_PRIVATE_KEY }}
          COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
          GH_TOKEN: ${{ github.token }}
