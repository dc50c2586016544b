# Starts and stops the lab's network, servers and hosts.

readonly image=$repository/.tools/images/lab
readonly numerals=(one two three four five)
readonly member_names=("${numerals[@]:0:${TIERCEL_LAB_MEMBERS:-1}}")

up() {
  [ "$(id -u)" = 0 ] || fail "the lab requires root"
  [ -e "$image.recipe" ] || fail "the lab image is missing; run 'dev/setup.sh lab'"
  [ -x "$bin/tiercel-agent" ] || fail "no binaries in $bin; run 'make lab'"
  down
  test_hosts create

  create_keys
  add_outside_addresses
  start_servers

  local host index pids=()
  for host in "${hosts[@]}"; do
    start_host "$host" &
    pids+=($!)
  done
  for index in "${!pids[@]}"; do wait "${pids[$index]}"; done

  expect are_agents_connected
  say "The lab is running: ${hosts[*]}. Its files are in $lab."
}

down() { test_hosts destroy; }

create_keys() {
  local certs=("$bin/tiercel-certs") name host
  mkdir "$lab/certs"
  {
    "${certs[@]}" init --dir "$lab/certs" --trust-domain lab
    for name in "${member_names[@]}"; do "${certs[@]}" issue aggregator "$name" --dir "$lab/certs"; done
    "${certs[@]}" issue client admin --role admin --dir "$lab/certs"
    for host in "${hosts[@]}"; do "${certs[@]}" issue agent "$host" --dir "$lab/certs"; done
  } >"$lab/log/certs.log"

  # The web server uses this key to copy files to db-1.
  ssh-keygen -q -t ed25519 -N '' -C web -f "$lab/keys/web"
  echo not-a-key >"$lab/keys/pagerduty"
}

add_outside_addresses() {
  local address
  for address in "${clients[@]}" "$download_server"; do
    test_hosts gateway ip address add "$address" dev bridge
  done
}

start_servers() {
  local id
  touch "$lab/received.jsonl"
  test_hosts serve server python3 "$scripts/server.py" "$lab/received.jsonl" "$image/usr/bin/sleep"

  sed "s|@LAB@|$lab|" "${TIERCEL_LAB_ROUTING:-$scripts/routing.yaml}" >"$lab/shared.yaml"
  for id in $(member_ids); do
    print_member_config "$id" >"$lab/aggregator-$id.yaml"
    start-member "$id"
  done
}

member_ids() { seq "${#member_names[@]}"; }

print_member_config() { # print_member_config ID
  local name=${member_names[$1 - 1]} certs=$lab/certs id
  cat <<YAML
member: {id: $1, name: $name}
data_dir: $lab/data-$1
directories: {secrets: [$lab/keys]}
listen:
  ingest: $gateway:$(member_port "$1" 5050)
  raft: 127.0.0.1:$(member_port "$1" 5051)
  http_input: 127.0.0.1:$(member_port "$1" 2801)
  api: 127.0.0.1:$(member_port "$1" 2802)
tls: {ca_file: $certs/ca.pem, cert_file: $certs/aggregator-$name.pem, key_file: $certs/aggregator-$name.key}
cluster:
  bootstrap: true
  config_file: $lab/shared.yaml
  members:
YAML
  for id in $(member_ids); do
    echo "    - {id: $id, raft: 127.0.0.1:$(member_port "$id" 5051), ingest: $gateway:$(member_port "$id" 5050)}"
  done
}

start-member() { # start-member ID
  test_hosts serve "aggregator-$1" sh -c '"$@"; echo "exit status $?"' sh \
    "$bin/tiercel-aggregator" run --config "$lab/aggregator-$1.yaml"
}

start_host() { # start_host HOST
  test_hosts add "$1" lab "${host_addresses[$1]}"
  # runc creates a keyring for each container.
  test_hosts boot "$1" --bind-ro "$bin/tiercel-agent:/usr/bin/tiercel-agent" --system-call-filter=@keyring

  copy_files "$1"
  on "$1" bash /root/lab/provision.sh "$1" >>"$lab/log/$1.log" 2>&1 ||
    fail "failed to set up $1: $(tail -n 5 "$lab/log/$1.log")"
  expect agent_status "$1" /readyz
}

# Copies `host/provision.sh` to a host, along with the files that it installs.
copy_files() { # copy_files HOST
  local files host
  files=$(host_root "$1")/root/lab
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
