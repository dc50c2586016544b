# Follows the host tutorials on five fresh systemd hosts, using the packages in TIERCEL_PACKAGE_DIR
# (default: target/packages). Each command from the manual runs as root over SSH.

source dev/lab/lib.sh

readonly packages=${TIERCEL_PACKAGE_DIR:-target/packages}
readonly aggregators=(aggregator-1 aggregator-2 aggregator-3) machines=(aggregator-1 aggregator-2 aggregator-3 web-1 web-2)
readonly expected_rules='Test alert for receiver chat|Sensitive file read by unexpected program|Payment key read|Tiercel internal: rules changed'

machine_address() { sed -n "s/ $1\..*//p" "$lab/etc-hosts"; } # machine_address MACHINE
eventually() { wait_until 180 "$@" || fail "timed out after 3 minutes: $*"; }

create_machine() { # create_machine MACHINE IMAGE
  local root=$lab/hosts/$1/root
  test_hosts add "$1" "$2" "$(machine_address "$1")"
  cp "$packages"/tiercel*.deb "$root/root/"
  install -D -m 600 "$lab/keys/login.pub" "$root/root/.ssh/authorized_keys"
  cp "$lab/etc-hosts" "$root/etc/hosts"
  # Disable background jobs so the tutorials are the only activity.
  rm -rf "$root"/etc/systemd/system/{timers.target.wants,multi-user.target.wants/{apache2,anacron,cron}.service}
}

on_all_machines() { # on_all_machines boot|shutdown
  printf '%s\n' "${machines[@]}" | xargs --max-procs=0 --max-args=1 dev/hosts/hosts.sh "$lab" "$1"
}

clean_up() {
  local machine status=$?
  for machine in "${machines[@]}"; do
    [ $status = 0 ] || on "$machine" journalctl --no-pager --grep 'WARN|ERROR' --lines 5 --unit 'tiercel-*' || true
  done
  test_hosts destroy
}

as_root() { # as_root MACHINE SCRIPT
  test_hosts login "root@$(machine_address "$1")" "set -eo pipefail; exec 2>&1; $2"
}

# from_docs TEXT [SED_SCRIPT]: prints the code blocks on $page that contain TEXT and are tagged $tag
# (by default, test-hosts). SED_SCRIPT fills in the placeholders.
from_docs() { extract_doc_blocks "docs/$page.md" "${tag:-test-hosts}" "$1" | sed "${2:-}"; }

# run_docs MACHINE TEXT [SED_SCRIPT]: runs code blocks. The output is saved to $lab/output and
# printed with secrets redacted.
run_docs() {
  local commands
  commands=$(from_docs "${@:2}")
  as_root "$1" "$commands" | tee "$lab/output" |
    sed -E 's/echo [^ ]+/echo TOKEN/; s/(#link=\w+).*/\1.SECRET/'
}

printed_token() { grep -oP '^ *echo \K\S+' "$lab/output"; }
ctl() { on "${ctl_host:-aggregator-1}" tiercelctl "$@"; }
is_in_chat() { grep -F '"receiver": "slack"' "$lab/received.jsonl" | grep -F "$1"; }

are_agents_healthy() { # are_agents_healthy COUNT
  ctl agents list --output json | jq --exit-status --slurp --argjson count "$1" \
    'length == $count and all(.state == "connected" and all(.components[]; .state == "ok"))'
}

check_private() { expect_private_files '/etc/tiercel /var/*/tiercel' on "$1"; } # check_private MACHINE

check_quiet() {
  local machine handover='^Critical Tiercel internal: cluster keys handed over'
  eventually are_agents_healthy 4
  for machine in "${aggregators[@]}"; do eventually on "$machine" tiercelctl cluster doctor; done
  ctl alerts list --output json --limit 1000 |
    jq --raw-output '"\(.priority) \(.rule) on \(.hostname): \(.output)"' >"$lab/alerts"
  grep -q 'Payment key read' "$lab/alerts"
  [ "$(grep -c "$handover" "$lab/alerts")" = 2 ] || fail 'expected one alert for each new member'
  ! grep -vE -e "$handover" -e "^\w+ ($expected_rules) on (test-3|web-[12]):" "$lab/alerts" ||
    fail 'found unexpected alerts'
}

create_machines() {
  local machine number
  [ -e "$packages/SHA256SUMS" ] || fail "no packages; run 'make packages'"
  test_hosts destroy
  trap clean_up EXIT
  test_hosts create
  echo '127.0.0.1 localhost' >"$lab/etc-hosts"
  for number in "${!machines[@]}"; do
    echo "10.77.0.$((11 + number)) ${machines[$number]}.example.org ${machines[$number]}"
  done >>"$lab/etc-hosts"

  touch "$lab/received.jsonl"
  test_hosts serve server python3 dev/lab/server.py "$lab/received.jsonl" /dev/null
  for machine in "${machines[@]}"; do create_machine "$machine" lab; done
  on_all_machines boot
}

follow_hosts_tutorial() {
  local machine token
  page=tutorials/hosts
  step 'install the packages'
  for machine in "${aggregators[@]}"; do run_docs "$machine" 'apt install ./tiercel-aggregator' >/dev/null; done
  for machine in web-1 web-2 aggregator-{1,2}; do run_docs "$machine" 'apt install ./tiercel-agent' >/dev/null; done

  step 'get the first chat notification in four commands'
  run_docs aggregator-1 'tiercel-aggregator init'
  token=$(printed_token)
  # Two aggregator hosts also run agents, which must not mistake the following commands for an attack.
  for machine in web-1 aggregator-{1,2}; do run_docs "$machine" 'tiercel-agent join' "s|TOKEN|$token|"; done
  # Don't retry: `join` must not return until the agent is ready.
  on aggregator-2 curl --silent --fail --output /dev/null http://127.0.0.1:8765/readyz
  eventually are_agents_healthy 3
  echo "http://$gateway/slack" | run_docs aggregator-1 'receiver add'
  is_in_chat 'Test alert for receiver chat' >/dev/null
  run_docs web-1 'cat /etc/shadow'
  eventually is_in_chat 'cat /etc/shadow'
  run_docs aggregator-1 'incidents queue'

  step 'scale to three members in four more commands'
  for machine in aggregator-{2,3}; do
    run_docs aggregator-1 'cluster add' "s/aggregator-2/$machine/"
    run_docs "$machine" 'tiercel-aggregator join' "s|TOKEN|$(printed_token)|"
  done
  run_docs aggregator-3 'cluster doctor'
}

follow_first_rule_tutorial() {
  page=tutorials/first-rule
  step 'deploy a rule without editing files on the node'
  run_docs aggregator-1 'rules keygen'
  public_key=$(tail -n 1 "$lab/output")
  run_docs aggregator-1 'token create'
  run_docs web-2 'tiercel-agent join' "s|TOKEN|$(printed_token)|; s|PUBLIC_KEY|$public_key|"
  eventually are_agents_healthy 4
  run_docs aggregator-1 '- rule:'
  run_docs aggregator-1 'rules push'
  run_docs web-2 'cat /srv'
  eventually is_in_chat 'Payment key read'
  check_quiet
}

follow_incidents_tutorial() {
  local incident text
  page=tutorials/incidents
  step 'investigate the first incident'
  run_docs aggregator-1 'incidents queue'
  run_docs aggregator-1 'incidents list'
  incident=$(awk '/web-1, login by root/ { print $1 }' "$lab/output")
  run_docs aggregator-1 'incidents show' "s|\bID\b|$incident|"
  grep -q 'cat /etc/shadow' "$lab/output"
  run_docs aggregator-1 'activity search' 's|HASH|/etc/shadow|'
  grep -q '^web-1 ' "$lab/output"
  for text in 'incidents acknowledge' 'incidents resolve'; do
    run_docs aggregator-1 "$text" "s|\bID\b|$incident|"
  done
}

follow_tutorials() {
  create_machines
  follow_hosts_tutorial
  follow_first_rule_tutorial
  follow_incidents_tutorial
}
