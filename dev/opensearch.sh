#!/usr/bin/env bash
# Usage: opensearch.sh DIRECTORY PORT
# Runs OpenSearch on loopback with its data in DIRECTORY, for tests and benchmarks. `setup.sh test-all`
# installs it.
set -euo pipefail

readonly servers=$(dirname "$(realpath "$0")")/../.tools/servers directory=$1 port=$2
mkdir -p "$directory/config"
cp "$servers/libexec/opensearch/config/log4j2.properties" "$directory/config"
grep -v -e '^-Xm' -e 'logs/' "$servers/libexec/opensearch/config/jvm.options" \
  >"$directory/config/jvm.options"
cat >"$directory/config/opensearch.yml" <<END
discovery.type: single-node
network.host: 127.0.0.1
http.port: $port
transport.port: 0
path: {data: $directory/data, logs: $directory/logs}
cluster.routing.allocation.disk.threshold_enabled: false
END
export OPENSEARCH_JAVA_HOME=$servers/lib/jvm OPENSEARCH_PATH_CONF=$directory/config \
  OPENSEARCH_TMPDIR=$directory
export OPENSEARCH_JAVA_OPTS='-Xms512m -Xmx512m -XX:TieredStopAtLevel=1'

# OpenSearch refuses to run as root, and needs write access to its installation directory.
if [ "$(id -u)" -eq 0 ] && [ ! -O "$servers" ]; then
  chown -R --reference="$servers" "$directory"
  exec setpriv --reuid="$(stat -c %u "$servers")" --regid="$(stat -c %g "$servers")" --clear-groups \
    "$servers/bin/opensearch" --quiet
fi
exec unshare --map-user=1000 "$servers/bin/opensearch" --quiet
