# What the scripts in this directory share. They run in the root of the repository, where relative paths begin.

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
readonly version
PATH=$PWD/.tools/release/bin:$PATH
export SYFT_CHECK_FOR_APP_UPDATE=false
# Signatures rely on our key alone. Without these options, cosign would contact the public services of Sigstore.
readonly without_sigstore=(--use-signing-config=false --tlog-upload=false)

fail() { printf '%s: %s\n' "${0##*/}" "$*" >&2; exit 1; }

# Prints the digest of the index in an OCI archive.
index_digest() { tar -xOf "$1" index.json | jq -er '.manifests[0].digest'; }

# Packs the chart, with other values for keys below `images`. Symbolic links become files.
pack_chart() { # pack_chart DIRECTORY 'KEY: VALUE'...
  local copy=$1/chart setting file
  mkdir "$copy"
  cp -rL deploy/helm/tiercel "$copy"
  for file in $(cd deploy/helm && find -L tiercel -samefile tiercel/values.yaml); do
    for setting in "${@:2}"; do
      sed -i "/^images:/,/^[a-z]/ s|^  ${setting%%:*}:.*|  $setting|" "$copy/$file"
      grep -qxF "  $setting" "$copy/$file" || fail "$file has no line for images.${setting%%:*}"
    done
  done
  tar -C "$copy" --owner=0 --group=0 -czf "$1/tiercel-$version.tgz" tiercel
  rm -r "$copy"
}
