# Shared helpers for the packaging scripts. Paths are relative to the repository root.

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
readonly version
PATH=$PWD/.tools/release/bin:$PWD/.tools/syft/bin:$PATH
export SYFT_CHECK_FOR_APP_UPDATE=false
# Signatures rely only on our own key. These options keep cosign from contacting the public Sigstore
# services.
readonly cosign_offline_flags=(--use-signing-config=false --tlog-upload=false)

fail() {
  printf '%s: %s\n' "${0##*/}" "$*" >&2
  exit 1
}

# Converts a Debian architecture name to the name that compilers and RPM use.
machine_name() { # machine_name amd64|arm64
  case $1 in
    amd64) echo x86_64 ;;
    arm64) echo aarch64 ;;
    *) fail "unknown architecture '$1': expected amd64 or arm64" ;;
  esac
}

# Prints the minimum glibc version that the binaries require.
required_glibc() { # required_glibc BINARY...
  readelf --version-info "$@" | grep -oP 'GLIBC_\K[0-9.]+' | sort -V | tail -n 1
}

# Prints an OCI archive's index digest.
index_digest() { tar -xOf "$1" index.json | jq -er '.manifests[0].digest'; }

# Packages the chart, overriding the given keys under `images`. If DIGESTS is set, pins the agent
# and aggregator images to those digests.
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
  # Store the digests as annotations. If they were values, `helm upgrade --reuse-values` would keep
  # the previous release's digests.
  read -ra digests <<<"${DIGESTS:-}"
  [ -z "${DIGESTS:-}" ] ||
    printf 'annotations: {tiercel/agent-digest: "%s", tiercel/aggregator-digest: "%s"}\n' \
      "${digests[@]}" >>"$copy/tiercel/Chart.yaml"
  tar -C "$copy" --owner=0 --group=0 -czf "$1/tiercel-$version.tgz" tiercel
  rm -r "$copy"
}
