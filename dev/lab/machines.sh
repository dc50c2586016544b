# Starts and stops the network, the servers and the hosts of the lab.

readonly image=$repository/.tools/lab

up() {
  [ "$(id -u)" = 0 ] || fail "the lab needs root"
  [ -d "$image/etc/apache2" ] || fail "the image of the hosts is missing; run 'dev/setup.sh lab'"
  [ -x "$bin/tiercel-agent" ] || fail "there are no programs in $bin; run 'make lab'"
  down
  [ ! -e "$lab" ] || fail "$lab exists and is not a lab"
  mkdir -p "$lab"/{run,log,certs,keys}

  create_keys
  create_network
  start_servers

  local host starting=()
  for host in "${hosts[@]}"; do
    start_host "$host" &
    starting+=($!)
  done
  for host in "${!starting[@]}"; do wait "${starting[$host]}"; done

  expect are_agents_connected
  say "The lab is running: ${hosts[*]}. Its files are in $lab."
}

down() {
  [ -d "$lab/run" ] || return 0

  local name hierarchy
  for name in "${hosts[@]}" servers; do
    expect kill_group "$name"
  done
  # A cgroup is busy until its killed processes have ended completely.
  for hierarchy in $(cgroup_hierarchies); do
    [ ! -d "$hierarchy/$network" ] || expect find "$hierarchy/$network" -depth -type d -delete
  done
  for name in "$network" "${hosts[@]/#/$network-}"; do
    [ ! -e "/run/netns/$name" ] || ip netns delete "$name"
  done
  rm -rf "$lab"
}

# Prints the mount points of the cgroup hierarchies in which systemd keeps track of processes.
cgroup_hierarchies() {
  awk '$3 == "cgroup2" || ($3 == "cgroup" && $4 ~ /name=systemd/) { print $2 }' /proc/mounts
}

# Replaces this shell by a program that has a cgroup of its own, by which `down` finds it.
exec_in_group() { # exec_in_group NAME COMMAND...
  local hierarchy
  for hierarchy in $(cgroup_hierarchies); do
    mkdir -p "$hierarchy/$network/$1"
    echo $BASHPID >"$hierarchy/$network/$1/cgroup.procs"
  done
  exec setsid "${@:2}" </dev/null
}

# Kills the processes of a cgroup. Succeeds when there are none left.
kill_group() { # kill_group NAME
  local hierarchy processes=()
  for hierarchy in $(cgroup_hierarchies); do
    [ -d "$hierarchy/$network/$1" ] || continue
    mapfile -t -O ${#processes[@]} processes \
      < <(find "$hierarchy/$network/$1" -name cgroup.procs -exec cat {} +)
  done
  [ ${#processes[@]} -gt 0 ] || return 0
  kill -KILL "${processes[@]}"
  return 1
}

create_keys() {
  local certs=("$bin/tiercel-certs") host
  {
    "${certs[@]}" init --dir "$lab/certs" --trust-domain lab
    "${certs[@]}" issue aggregator one --dir "$lab/certs"
    "${certs[@]}" issue client admin --role admin --dir "$lab/certs"
    for host in "${hosts[@]}"; do "${certs[@]}" issue agent "$host" --dir "$lab/certs"; done
  } >"$lab/log/certs.log"

  # People log in with the first key. The web server copies files to db-1 with the second one.
  ssh-keygen -q -t ed25519 -N '' -C login -f "$lab/keys/login"
  ssh-keygen -q -t ed25519 -N '' -C web -f "$lab/keys/web"
  echo not-a-key >"$lab/keys/pagerduty"
}

# Connects the hosts to a bridge in a network namespace that has no route to anywhere else.
create_network() {
  local address host
  ip netns add "$network"
  ip -n "$network" link set lo up
  ip -n "$network" link add bridge up type bridge
  ip -n "$network" address add "$gateway/24" dev bridge
  for address in "${clients[@]}" "$download_server"; do
    ip -n "$network" address add "$address" dev bridge
  done

  for host in "${hosts[@]}"; do
    ip netns add "$network-$host"
    ip -n "$network" link add "$host" up master bridge type veth peer eth0 netns "$network-$host"
    ip -n "$network-$host" link set lo up
    ip -n "$network-$host" link set eth0 up
    ip -n "$network-$host" address add "${host_addresses[$host]}/24" dev eth0
    ip -n "$network-$host" route add default via "$gateway"
  done
}

start_servers() {
  local certs=$lab/certs
  cat - "${TIERCEL_LAB_ROUTING:-$scripts/routing.yaml}" <<YAML | sed "s|@LAB@|$lab|" >"$lab/aggregator.yaml"
node: {id: 1, name: one}
data_dir: $lab/data
listen: {ingest: $gateway:5050, raft: 127.0.0.1:5051, http_input: 127.0.0.1:2801, api: 127.0.0.1:$api_port}
tls: {ca_file: $certs/ca.pem, cert_file: $certs/aggregator-one.pem, key_file: $certs/aggregator-one.key}
cluster:
  bootstrap: true
  members: [{id: 1, raft: "127.0.0.1:5051", ingest: "$gateway:5050"}]
YAML

  touch "$lab/received.jsonl"
  exec_in_group servers ip netns exec "$network" \
    python3 "$scripts/server.py" "$lab/received.jsonl" "$image/usr/bin/sleep" \
    >"$lab/log/server.log" 2>&1 &
  exec_in_group servers ip netns exec "$network" env no_proxy='*' NO_PROXY='*' \
    "$bin/tiercel-aggregator" run --config "$lab/aggregator.yaml" >"$lab/log/aggregator.log" 2>&1 &
  disown -a
}

# Boots a host. Its changes to the image are kept in memory.
start_host() { # start_host HOST
  exec_in_group "$1" systemd-nspawn --quiet --directory "$image" --volatile=overlay \
    --machine "$network-$1" --hostname "$1" --register=no --keep-unit --console=pipe \
    --network-namespace-path "/run/netns/$network-$1" --resolv-conf=off \
    --capability=CAP_BPF,CAP_PERFMON,CAP_NET_ADMIN \
    --system-call-filter='bpf perf_event_open fanotify_init fanotify_mark' \
    --bind-ro "$bin/tiercel-agent:/usr/bin/tiercel-agent" \
    --boot >"$lab/log/$1.log" 2>&1 &
  echo $! >"$lab/run/$1.pid"
  expect on "$1" systemctl is-active --quiet multi-user.target

  copy_files "$1"
  on "$1" bash /root/lab/provision.sh "$1" >>"$lab/log/$1.log" 2>&1 ||
    fail "failed to set up $1: $(tail -n 5 "$lab/log/$1.log")"
  expect agent_status "$1" /readyz
}

# Gives a host the files that `host/provision.sh` installs.
copy_files() { # copy_files HOST
  local files host
  files=$(root_of "$1")/root/lab
  cp -r "$scripts/host" "$files"
  cp "$repository"/deploy/systemd/{tiercel-agent.service,response.conf} "$lab"/keys/{login.pub,web,web.pub} "$files"
  cp "$lab/certs/ca.pem" "$files"
  cp "$lab/certs/agent-$1.pem" "$files/agent.pem"
  cp "$lab/certs/agent-$1.key" "$files/agent.key"
  for host in "${hosts[@]}"; do echo "${host_addresses[$host]} $host"; done >"$files/hosts"
  echo "$gateway aggregator" >>"$files/hosts"
}

are_agents_connected() {
  api /api/v1/agents |
    jq -e --argjson count ${#hosts[@]} '[.agents[] | select(.state == "connected")] | length == $count'
}
