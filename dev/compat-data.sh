#!/usr/bin/env bash
# Downloads the public Falco compatibility test data to .compat-data. Commits are pinned, so Git
# verifies every file. See docs/reference/compatibility-data.md.
set -euo pipefail
cd "$(dirname "$0")/.."

tmp_dir=$(mktemp -d)
trap 'rm -rf "$tmp_dir"' EXIT

# Selects the commit that the `copy` functions read from. Only its file listing is fetched here;
# blobs are downloaded on demand.
use_commit() { # use_commit REPOSITORY COMMIT
  echo "compat-data: $1 at $2"
  clone=$tmp_dir/clones/$2 commit=$2
  git init --quiet --bare "$clone"
  git -C "$clone" remote add origin "https://github.com/$1"
  git -C "$clone" fetch --quiet --depth=1 --filter=blob:none origin "$commit"
}

copy_as() { # copy_as TARGET FILE
  mkdir -p "$(dirname "$tmp_dir/data/$1")"
  git -C "$clone" cat-file blob "$commit:$2" >"$tmp_dir/data/$1"
}

copy() { # copy TARGET_DIRECTORY SOURCE_DIRECTORY FILE...
  local file
  for file in "${@:3}"; do copy_as "$1/$file" "$2/$file"; done
}

copy_tree() { # copy_tree TARGET_DIRECTORY SOURCE_DIRECTORY
  mkdir -p "$tmp_dir/data/$1"
  git -C "$clone" archive "$commit:$2" | tar -x -C "$tmp_dir/data/$1"
}

use_commit falcosecurity/charts 4c138561e773cb011bec62b96e943d6d2c22b8b1
copy_tree charts/falco-3.0 falco
use_commit falcosecurity/charts 56a04dac1393854c9cc6b1a77326feca16119e04
copy_tree charts/falco-4.21 charts/falco
use_commit falcosecurity/charts 53586de4fb9d8d02006131ade702b161cd7e06e3
copy_tree charts/falco-9.1 charts/falco
use_commit falcosecurity/charts fdc406f52025b39824f3e0bfef0a25ce591d69de
copy_tree charts/falcosidekick-0.12 charts/falcosidekick

use_commit falcosecurity/rules 6cbb113dd3fbcaf157c077414a57d2180f3e0eec # falco-rules-5.1.0
copy rules rules falco_rules.yaml falco-{incubating,sandbox}_rules.yaml

use_commit falcosecurity/falco 58b6496f51a6c0a4639fc05c8bd7034d0dc89b09 # 0.31.1
copy scap/falco test/trace_files \
  {cat_write,connect_localhost,empty,open-multiple-files,ping_sendto,syscall}.scap \
  psp/{privileged,run_as_user_0_container,run_as_user_65534_container,write_tmp_test}.scap

use_commit falcosecurity/falco 670736d87ec41697fa0c5612c3040b8abd342e25 # 0.16.0
copy_as scap/falco/empty-old.scap test/trace_files/empty.scap

use_commit falcosecurity/libs 48dfd53cd23f95720521d41b89883bbc35c8567f
copy scap/libs test/libsinsp_e2e/resources/captures \
  {curl_google,curl_google_comments,single_ipv6_conn,test_ipv6_client}.scap

use_commit falcosecurity/libs 267ab11e02e02d48ce0cc21a7affa6fe3a99052e # 0.17.3
copy scap/libs userspace/libsinsp/test/resources sample.scap

use_commit sysflow-telemetry/sf-collector 3c3b43273da9f560f6dfc86dff02103901572a98
copy scap/sf-collector tests \
  {client-server/tcp-client-server,namespaces/setns,objectstore/ls,rename/rename,setuid/setuid}.scap

use_commit sysflow-telemetry/sf-collector ffb1962287cfbe6208feefe420c071c8951f9fed
copy scap/sf-collector tests files/files.scap

# Copy last, so a failed download doesn't leave partial data behind.
cp -RT "$tmp_dir/data" .compat-data
echo "compat-data: downloaded $(find "$tmp_dir/data" -type f | wc -l) files to .compat-data"
