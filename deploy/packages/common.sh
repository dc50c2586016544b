# What the scripts in this directory share. They run in the root of the repository, where relative
# paths begin.

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
readonly version
PATH=$PWD/.tools/release/bin:$PATH
export SYFT_CHECK_FOR_APP_UPDATE=false
# Signatures rely on our key alone. Without these options, cosign would contact the public services
# of Sigstore.
readonly without_sigstore=(--use-signing-config=false --tlog-upload=false)

fail() {
  printf '%s: %s\n' "${0##*/}" "$*" >&2
  exit 1
}

# Prints the name that compilers and rpm have for an architecture of Debian.
machine_of() { # machine_of amd64|arm64
  case $1 in
    amd64) echo x86_64 ;;
    arm64) echo aarch64 ;;
    *) fail "unknown architecture '$1': expected amd64 or arm64" ;;
  esac
}

# Prints the oldest version of glibc that has all symbols of these programs.
needed_glibc() { # needed_glibc PROGRAM...
  readelf --version-info "$@" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1
}

# Prints the digest of the index in an OCI archive.
index_digest() { tar -xOf "$1" index.json | jq -er '.manifests[0].digest'; }

# Packs the chart, with other values for keys below `images`, and with the digests of both images in
# DIGESTS, if it is set.
pack_chart() { # pack_chart DIRECTORY 'KEY: VALUE'...
  local copy=$1/chart setting digests
  mkdir "$copy"
  cp -r deploy/helm/tiercel "$copy"
  for setting in "${@:2}"; do
    sed -i "/^images:/,/^[a-z]/ s|^  ${setting%%:*}:.*|  $setting|" \
      "$copy"/tiercel/{values,defaults}.yaml
    grep -qxF "  $setting" "$copy/tiercel/values.yaml" ||
      fail "values.yaml has no line for images.${setting%%:*}"
  done
  # They are no values, because `helm upgrade --reuse-values` would keep those of the previous
  # release.
  read -ra digests <<<"${DIGESTS:-}"
  [ -z "${DIGESTS:-}" ] ||
    printf 'annotations: {tiercel/agent-digest: "%s", tiercel/aggregator-digest: "%s"}\n' \
      "${digests[@]}" >>"$copy/tiercel/Chart.yaml"
  tar -C "$copy" --owner=0 --group=0 -czf "$1/tiercel-$version.tgz" tiercel
  rm -r "$copy"
}
