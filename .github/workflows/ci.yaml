# Tests each change with `make test`. Each night and for a tag, it runs `make test-all` and the mutants.
# Each night it also runs `make test-kernels`.
# For a tag vVERSION, it then creates, tests and publishes a release: see docs/tasks/releases.md.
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
      # New versions of clippy have new lints.
      - run: rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt && rustup default 1.95
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ env.TESTS }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: make compat-data
      - run: make check
      # GitHub sets CI, so a test fails if something that it needs is missing.
      - run: make "$TESTS"
      - if: env.TESTS == 'test-all'
        run: make mutants
      - name: Keep the time of each test
        if: always()
        uses: actions/upload-artifact@v4
        with:
          name: test-times
          path: target/nextest/*/junit.xml
      - name: Let the cache read the kernel images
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
      - name: Let the next step read the files of root
        if: failure()
        run: sudo chown --recursive "$USER" target/kernels/runs
      - name: Keep the console logs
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
    # It holds the secrets COSIGN_PRIVATE_KEY and COSIGN_PASSWORD.
    environment: release
    permissions:
      contents: write
      packages: write
    # The programs need the C library of this Debian or a newer one, and the images contain it.
    container:
      image: debian:12
      # For buildah, and for the network namespace of the test.
      options: --privileged
    env:
      # The kernel cannot put an overlay on the overlay of the container.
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
          [ "$GITHUB_REF_NAME" = "v$version" ] || fail "the version in Cargo.toml is $version"
          git config --global --add safe.directory "$PWD"
          echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      # The first half of `make release`, so that the build scripts of crates do not have the key in their environment.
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
