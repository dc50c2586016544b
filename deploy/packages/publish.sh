#!/usr/bin/env bash
# Pushes the images and the chart of a release, and signs them in the registry.
#
#   publish.sh [--plain-http] REGISTRY [DIRECTORY]
#
# DIRECTORY is target/dist by default. COSIGN_KEY, with COSIGN_PASSWORD, signs. All tools use the
# login of `cosign login` or `docker login`. Prints each reference with its digest.
set -euo pipefail
cd "$(dirname "$0")/../.."
source deploy/packages/common.sh

is_plain=false is_tls=true
if [ "${1:-}" = --plain-http ]; then is_plain=true is_tls=false && shift; fi
readonly registry=${1:?usage: publish.sh [--plain-http] REGISTRY [DIRECTORY]} \
  release=${2:-target/dist} key=${COSIGN_KEY:?see docs/tasks/releases.md}

# sign REPOSITORY DIGEST: not by tag, which somebody else could have moved since the push
sign() {
  cosign sign --yes --key "$key" "${without_sigstore[@]}" \
    --allow-http-registry=$is_plain "$1@$2" >&2
  echo "$1:$version@$2"
}

(cd "$release" && sha256sum --check --quiet SHA256SUMS)

for name in tiercel-agent tiercel-aggregator; do
  archive=$release/$name-$version-oci.tar
  skopeo copy --quiet --all --preserve-digests --dest-tls-verify=$is_tls "oci-archive:$archive" \
    "docker://$registry/$name:$version"
  sign "$registry/$name" "$(index_digest "$archive")"
done

# The chart is last, so that it never refers to missing images.
pushed=$(helm push --plain-http=$is_plain "$release/tiercel-$version.tgz" "oci://$registry/charts" \
  2>&1) || fail "$pushed"
sign "$registry/charts/tiercel" "$(sed -n 's/^Digest: //p' <<<"$pushed")"
