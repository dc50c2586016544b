#!/usr/bin/env bash
# Usage: build.sh
# Builds tiercel-agent-next and tiercel-aggregator-next in target/debug. They simulate the next
# release, which consists of the current sources and the patches in next-release.
set -euo pipefail

readonly here=$(cd "$(dirname "$0")" && pwd)
readonly root=$(cd "$here/../../.." && pwd)
readonly copy=$root/target/upgrade/staging
readonly sources=$root/target/upgrade/sources
readonly hash_file=$root/target/debug/next-release.sha256
source "$here/../copy-sources.sh"

# When a test runs this script, these variables leak in from Cargo. Leaving them set would make
# Cargo rebuild `ring` and its dependents, both now and in the next build.
unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"

# The test runs as root, so leave the target directory alone if nothing has changed.
source_hash=$(cd "$root" && git ls-files -z --cached --others --exclude-standard \
  Cargo.* aggregator certs detection ebpf libs node-agent proto "$here" | xargs -0 sha256sum |
  sha256sum)
if [ "$source_hash" = "$(cat "$hash_file" 2>/dev/null)" ]; then
  exit
fi
rm -f "$hash_file"

copy_sources
for patch in "$here"/next-release/*.patch; do
  patch --silent --force --no-backup-if-mismatch -d "$copy" -p1 <"$patch" >&2
done

# Cargo compares modification times, so replace only the files that changed.
mkdir -p "$sources"
cd "$sources"
find . ! -type d ! -exec cmp --silent {} "$copy"/{} \; -delete
tar -cf - -C "$copy" . | tar -xmf - --skip-old-files
rm -rf "$copy"

mapfile -t unoptimized < <(sed -n \
  's/^\(tiercel-.*\.opt-level\) = 2$/--config=profile.dev.package.\1=0/p' Cargo.toml)

# There are no examples, but asking for them enables the features of dev-dependencies. Third-party
# crates then have the same features as in `make test`, and aren't rebuilt.
CARGO_TARGET_DIR=$root/target cargo build --workspace --examples "${unoptimized[@]}" \
  --bin tiercel-agent-next --bin tiercel-aggregator-next
echo "$source_hash" >"$hash_file"
