#!/usr/bin/env bash
# Usage: opensearch.sh DIRECTORY PORT
# Runs OpenSearch on loopback with its data in DIRECTORY, for tests and benchmarks.
# `setup.sh test-all` installs it.
set -euo pipefail

readonly install_dir=$(dirname "$(realpath "$0")")/../.tools/servers directory=$1 port=$2
mkdir -p "$directory/config"
cp "$install_dir/libexec/opensearch/config/log4j2.properties" "$directory/config"
grep -v -e '^-Xm' -e 'logs/' "$install_dir/libexec/opensearch/config/jvm.options" \
  >"$directory/config/jvm.options"
cat >"$directory/config/opensearch.yml" <<END
discovery.type: single-node
network.host: 127.0.0.1
http.port: $port
transport.port: 0
path: {data: $directory/data, logs: $directory/logs}
cluster.routing.allocation.disk.threshold_enabled: false
END
export OPENSEARCH_JAVA_HOME=$install_dir/lib/jvm OPENSEARCH_PATH_CONF=$directory/config \
  OPENSEARCH_TMPDIR=$directory
export OPENSEARCH_JAVA_OPTS='-Xms512m -Xmx512m -XX:TieredStopAtLevel=1'

# OpenSearch refuses to run as root, and needs write access to its installation directory. Run it as
# that directory's owner, or else under a non-root UID in a user namespace.
if [ "$(id -u)" -eq 0 ] && [ ! -O "$install_dir" ]; then
  chown -R --reference="$install_dir" "$directory"
  exec setpriv --reuid="$(stat -c %u "$install_dir")" --regid="$(stat -c %g "$install_dir")" \
    --clear-groups "$install_dir/bin/opensearch" --quiet
fi
exec unshare --map-user=1000 "$install_dir/bin/opensearch" --quiet
