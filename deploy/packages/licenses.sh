#!/usr/bin/env bash
# Collects the licenses for the given binaries and their dependencies.
#
#   licenses.sh DIRECTORY RUST_TARGET BINARY...
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly out=$1 target=$2 binaries=("${@:3}")

# print_licenses DIRECTORY: prints a package's license files, including those for vendored code
print_licenses() {
  find "$1" -type f -regextype posix-extended \
    -iregex '.*/((un)?licen[cs]e|copying|copyright|notice)[^/]*|.*/licenses/[^/]*' \
    ! -name '*.rs' -printf '%P\n' | sort | while read -r file; do
    printf '\n--- %s\n\n' "$file"
    cat "$1/$file"
  done
}

# Lists the third-party crates linked into the binaries, excluding build-time dependencies.
list_crates() {
  local used
  used=$(cargo tree --locked --target "$target" --edges normal,no-proc-macro \
    --prefix none "${binaries[@]/#/--package=}")
  cargo metadata --locked --format-version 1 --filter-platform "$target" |
    jq -r --arg used "$used" '
    ($used | split("\n") | map(split(" ")[:2] | join(" "))) as $used
    | .packages[] | select(.source and ("\(.name) v\(.version)" | IN($used[])))
    | [(.manifest_path | rtrimstr("/Cargo.toml")), "\(.name) \(.version): \(.license)", (.authors + [.repository // empty] | join(", "))]
    | @tsv'
}

install -D -m 644 LICENSE "$out/LICENSE"

echo "===== Rust standard library: MIT OR Apache-2.0
The Rust Project Developers, https://github.com/rust-lang/rust" >"$out/crates.txt"
# Crates published without a license file are listed with only their license name, authors and
# repository URL.
list_crates | while IFS=$'\t' read -r directory title attribution; do
  printf '\n===== %s\n%s\n' "$title" "$attribution"
  print_licenses "$directory"
done >>"$out/crates.txt"

if [[ " ${binaries[*]} " = *' tiercel-agent '* ]]; then
  install -D -m 644 -t "$out/ebpf" ebpf/LICENSES/*
fi

if [[ " ${binaries[*]} " = *' tiercel-aggregator '* ]]; then
  jq -r '.packages | to_entries[] | select(.key != "" and (.value | .dev or .devOptional | not))
    | [.key, .value.version, .value.license] | @tsv' aggregator/web/package-lock.json |
    while read -r directory version license; do
      printf '\n===== %s %s: %s\n' "${directory##*node_modules/}" "$version" "$license"
      print_licenses ".tools/web/$directory"
    done >"$out/web.txt"
fi
