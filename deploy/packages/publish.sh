#!/usr/bin/env bash
# Pushes a release's images and chart to a registry and signs them.
#
#   publish.sh [--plain-http] REGISTRY [DIRECTORY]
#
# DIRECTORY defaults to target/dist. Signing uses COSIGN_KEY and COSIGN_PASSWORD. Log in first with
# `cosign login` or `docker login`. Prints each reference with its digest.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

plain_http=false tls_verify=true
if [ "${1:-}" = --plain-http ]; then plain_http=true tls_verify=false && shift; fi
readonly registry=${1:?usage: publish.sh [--plain-http] REGISTRY [DIRECTORY]} \
  release=${2:-target/dist} key=${COSIGN_KEY:?see docs/tasks/releases.md}

# sign REPOSITORY DIGEST: signs by digest, because the tag could have moved since the push
sign() {
  cosign sign --yes --key "$key" "${cosign_offline_flags[@]}" \
    --allow-http-registry=$plain_http "$1@$2" >&2
  echo "$1:$version@$2"
}

(cd "$release" && sha256sum --check --quiet SHA256SUMS)

for name in tiercel-agent tiercel-aggregator; do
  archive=$release/$name-$version-oci.tar
  skopeo copy --quiet --all --preserve-digests --dest-tls-verify=$tls_verify \
    "oci-archive:$archive" "docker://$registry/$name:$version"
  sign "$registry/$name" "$(index_digest "$archive")"
done

# Push the chart last so that it never refers to missing images.
output=$(helm push --plain-http=$plain_http "$release/tiercel-$version.tgz" \
  "oci://$registry/charts" 2>&1) || fail "$output"
sign "$registry/charts/tiercel" "$(sed -n 's/^Digest: //p' <<<"$output")"
