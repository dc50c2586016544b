#!/usr/bin/env bash
# Signs a release's checksums with COSIGN_KEY and COSIGN_PASSWORD.
#
#   sign.sh [DIRECTORY]
#
# DIRECTORY defaults to target/dist. Run `dev/setup.sh publish` to install the prerequisites.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

readonly release=${1:-target/dist} key=${COSIGN_KEY:?see docs/tasks/releases.md}

(cd "$release" && sha256sum --check --quiet SHA256SUMS)
cosign public-key --key "$key" >"$release/cosign.pub"
cosign sign-blob --yes --key "$key" "${cosign_offline_flags[@]}" \
  --bundle "$release/SHA256SUMS.sigstore.json" "$release/SHA256SUMS" >/dev/null
chmod a+r "$release"/{cosign.pub,SHA256SUMS.sigstore.json}
