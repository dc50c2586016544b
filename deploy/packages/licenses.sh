#!/usr/bin/env bash
# Collects the licences of programs and of all that they contain.
#
#   licenses.sh DIRECTORY RUST_TARGET PROGRAM...
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly out=$1 target=$2 programs=("${@:3}")

# texts DIRECTORY: prints the licence files of a package, also those of code that it has taken from
# others
texts() {
  find "$1" -type f -regextype posix-extended \
    -iregex '.*/((un)?licen[cs]e|copying|copyright|notice)[^/]*|.*/licenses/[^/]*' \
    ! -name '*.rs' -printf '%P\n' | sort | while read -r file; do
    printf '\n--- %s\n\n' "$file"
    cat "$1/$file"
  done
}

# Without the crates that only run during the build.
crates() {
  local used
  used=$(cargo tree --locked --target "$target" --edges normal,no-proc-macro \
    --prefix none "${programs[@]/#/--package=}")
  cargo metadata --locked --format-version 1 --filter-platform "$target" |
    jq -r --arg used "$used" '
    ($used | split("\n") | map(split(" ")[:2] | join(" "))) as $used
    | .packages[] | select(.source and ("\(.name) v\(.version)" | IN($used[])))
    | [(.manifest_path | rtrimstr("/Cargo.toml")), "\(.name) \(.version): \(.license)", (.authors + [.repository // empty] | join(", "))]
    | @tsv'
}

install -D -m 644 LICENSE "$out/LICENSE"

echo "===== the standard library of Rust: MIT OR Apache-2.0
The Rust Project Developers, https://github.com/rust-lang/rust" >"$out/crates.txt"
# Some crates are published without a text. For them, there are only the name of the licence, the
# authors and the address.
crates | while IFS=$'\t' read -r directory title origin; do
  printf '\n===== %s\n%s\n' "$title" "$origin"
  texts "$directory"
done >>"$out/crates.txt"

if [[ " ${programs[*]} " = *' tiercel-agent '* ]]; then
  install -D -m 644 -t "$out/ebpf" ebpf/LICENSES/*
fi

if [[ " ${programs[*]} " = *' tiercel-aggregator '* ]]; then
  jq -r '.packages | to_entries[] | select(.key != "" and (.value | .dev or .devOptional | not))
    | [.key, .value.version, .value.license] | @tsv' aggregator/web/package-lock.json |
    while read -r directory release license; do
      printf '\n===== %s %s: %s\n' "${directory##*node_modules/}" "$release" "$license"
      texts ".tools/web/$directory"
    done >"$out/web.txt"
fi
