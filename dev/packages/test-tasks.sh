#!/usr/bin/env bash
# Runs the manual's task pages in sequence, on the cluster that the host tutorials leave behind.
# After each task, checks that the cluster is healthy, that a new alert reaches the chat, and that
# the task raised only the alerts that the manual mentions.
set -euo pipefail
cd "$(dirname "$0")/../.."
export TIERCEL_LAB_DIR=$PWD/target/tasks
source dev/packages/tutorials.sh
source dev/packages/services.sh

readonly url=https://example.org/tiercel
# The tutorials have the reader trigger these rules, so the same login's restarts look suspicious.
readonly restarted_after_tutorial='Agent restarted after an alert on web-[12]: .*alert=(Sensitive file|Payment key) read'
members=("${aggregators[@]}")
agent_count=4
intrusion_count=0
# Unlike the first member, this one stays until the end.
ctl_host=aggregator-3

# Appends the matching code blocks to a file, as a reader would with an editor.
append_docs() { # append_docs MACHINE FILE TEXT [SED_SCRIPT]
  from_docs "${@:3}" | as_root "$1" "cat >>$2"
}

# Each intrusion comes from its own address, so that its incident includes no other activity.
as_intruder() { # as_intruder MACHINE COMMAND
  test_hosts login -b "192.0.2.$((++intrusion_count))" "root@$(machine_address "$1")" "$2"
}

restart_agent() { page=tasks/configuration run_docs "$1" 'restart tiercel-agent'; }
restart_member() { page=tasks/configuration run_docs "$1" 'restart tiercel-aggregator'; }
has_alert() { ctl alerts list --output json "$@" | grep .; } # has_alert FILTER...

agents_run() { # agents_run VERSION
  ctl agents list --output json | jq --exit-status --slurp --arg version "$1" 'map(.version) | unique == [$version]'
}

list_alerts() {
  ctl alerts list --output json --limit 1000 |
    jq --raw-output '"\(.id) \(.rule) on \(.hostname): \(.output | tojson)"' | sort
}

resolve_incidents() {
  ctl incidents list --status open --output json | jq --raw-output .id |
    on $ctl_host xargs --no-run-if-empty tiercelctl incidents resolve --classification benign &>"$lab/output" ||
    fail "$(<"$lab/output")"
}

# check_cluster [EXPECTED_ALERT...]: each argument is a pattern for "RULE on HOST: OUTPUT"
check_cluster() {
  local member probe="head -c $intrusion_count /etc/shadow"
  eventually are_agents_healthy $agent_count
  for member in "${members[@]}"; do eventually on "$member" tiercelctl cluster doctor; done

  # Resolving the incidents makes the next alert start a thread. A reply could take five minutes.
  resolve_incidents
  as_intruder web-1 "$probe >/dev/null"
  eventually is_in_chat "$probe"
  is_in_chat "$probe" | grep -qF "$url/" || fail 'the notification does not link to the proxy'
  resolve_incidents

  list_alerts >"$lab/alerts"
  comm -13 "$lab/checked-alerts" "$lab/alerts" | cut -d ' ' -f 2- >"$lab/new-alerts"
  local probe_alert="Sensitive file read .* on web-1: .*$probe" status=0
  grep -qE "^$probe_alert" "$lab/new-alerts" || fail 'the history does not have the alert that reached the chat'
  grep -vE -f <(printf '^%s\n' "$probe_alert" "$@") "$lab/new-alerts" || status=$?
  [ $status -eq 1 ] || fail 'found unexpected alerts'
  mv "$lab/alerts" "$lab/checked-alerts"

  [ -z "${is_monitored:-}" ] || check_prometheus
}

# Prints a pattern for the alerts that configuration.md predicts for editing a file by hand.
edited() { # edited HOST PATH
  echo "(Agent process or files tampered with|File under /etc edited|Tiercel internal: agent files modified) on $1: .*$2"
}

check_prometheus() {
  eventually prometheus_reports targets '.activeTargets | length == 4 and all(.health == "up")'
  eventually prometheus_reports rules '[.groups[].rules[].health] | unique == ["ok"]'
  eventually prometheus_reports alerts '.alerts | all(.state != "firing")'
}

allow_proxy() { # allow_proxy MEMBER
  as_root "$1" "sed -i 's/^listen: {/&api_http: \"[::]:2803\", /' /etc/tiercel/aggregator.yaml"
  page=tasks/users append_docs "$1" /etc/tiercel/aggregator.yaml PROXY_ADDRESS "s/PROXY_ADDRESS/$services_address/"
  restart_member "$1"
}

allow_scraping() { # allow_scraping MEMBER
  as_root "$1" "sed -i 's/127.0.0.1:2804/[::]:2804/' /etc/tiercel/aggregator.yaml"
  restart_member "$1"
}

replace_backend() { # replace_backend OLD_ADDRESS NEW_ADDRESS
  as_root services "sed -i s/$1/$2/ /etc/nginx/conf.d/tiercel.conf /etc/prometheus/prometheus.yml
    systemctl reload nginx prometheus"
}

log_in_as_admin() {
  log_in_with_provider "$url/api/v1/login/oidc" dwho | grep -xF "$url/"
  browse "$url/api/v1/session" | jq --exit-status '.display_name == "dwho" and .role == "admin"'
}

set_up_proxy() {
  local member
  page=tasks/users
  step 'put the cluster behind nginx'
  for member in "${members[@]}"; do allow_proxy "$member"; done
  append_docs services /etc/nginx/conf.d/tiercel.conf 'upstream tiercel'
  as_root services 'systemctl reload nginx'
  run_docs aggregator-1 'external_url:'
  eventually browse "$url/"
  check_cluster "$(edited 'aggregator-[12]' /etc/tiercel/)"
}

set_up_single_sign_on() {
  page=tasks/users
  step 'log in with LemonLDAP::NG'
  echo "$client_secret" | run_docs aggregator-1 'config add-secret'
  append_docs aggregator-1 shared.yaml 'oidc:' "s|SECRET_FILE|$(grep -o '/var/lib/\S*' "$lab/output")|; s|realms/main||"
  as_root aggregator-1 'tiercelctl config apply shared.yaml'
  log_in_with_provider "$url/api/v1/login/oidc" msmith | grep -xF "$url/login#error=no_role"
  expect_failure 401 browse "$url/api/v1/session"
  log_in_as_admin
  check_cluster

  step 'use tiercelctl through the proxy'
  browse --header 'Origin: https://example.org' --json '{"name": "laptop", "role": "admin"}' "$url/api/v1/tokens" |
    jq --raw-output .token | as_root services 'cat >api-token'
  run_docs services 'TIERCEL_SERVER='
  as_root services "sed -i '1i export TIERCEL_SERVER=$url' .bashrc"
  as_root services 'tiercelctl cluster doctor'
  check_cluster 'Tiercel internal: sensitive request on .*dwho'
}

push_rules() {
  page=tasks/fleet-rules
  step 'push rules through the proxy'
  append_docs web-1 /etc/tiercel/agent.yaml public_keys "s|PUBLIC_KEY|$public_key|"
  restart_agent web-1
  on aggregator-1 tar -C /root -c rules.key shop.yaml | as_root services 'tar -x'
  as_root services "mkdir rules.d; sed 's/Payment key/Signing key/; s/payment.key/signing.key/' shop.yaml >rules.d/signing.yaml
    mv shop.yaml rules.d; git init --quiet; git -c user.name=Ada -c user.email=ada@example.org commit --allow-empty -qm Rules"
  # With the default canary period, the rollout would take ten minutes.
  run_docs services 'git log' '1i export TIERCEL_TOKEN_FILE=api-token TIERCEL_SIGNING_KEY=rules.key
    s/--wait/& --canary-period 10s/'
  as_intruder web-2 'echo example >/srv/shop/signing.key; cat /srv/shop/signing.key'
  eventually is_in_chat 'Signing key read'
  check_cluster "$(edited web-1 /etc/tiercel/agent.yaml)" "$restarted_after_tutorial" \
    'Tiercel internal: rules changed on web-[12]' 'Signing key read on web-2'
}

set_up_prometheus() {
  local member
  page=tasks/monitoring
  step 'scrape the metrics with Prometheus'
  as_root web-1 "echo 'webserver: {listen: \"0.0.0.0:8765\"}' >>/etc/tiercel/agent.yaml"
  restart_agent web-1
  for member in "${members[@]}"; do allow_scraping "$member"; done

  on aggregator-1 cat /usr/share/tiercel-aggregator/prometheus/tiercel-rules.yaml |
    as_root services 'cat >/etc/prometheus/tiercel-rules.yaml'
  as_root services 'echo "global: {scrape_interval: 5s, evaluation_interval: 5s}" >/etc/prometheus/prometheus.yml'
  append_docs services /etc/prometheus/prometheus.yml scrape_configs
  as_root services 'systemctl restart prometheus'
  is_monitored=true
  check_cluster "$(edited '(web-1|aggregator-[12])' /etc/tiercel/)" "$restarted_after_tutorial"
}

has_indicators() { # has_indicators LIST COUNT
  prometheus_reports query?query=tiercel_agent_indicators \
    ".result | any((.metric.file | endswith(\"$1.txt\")) and .value[1] == \"$2\")"
}

add_indicator_feed() {
  page=tasks/indicators
  step 'add an indicator list by hand'
  run_docs web-1 incident-42
  eventually has_indicators incident-42 4
  # A listed hash makes the agent hash every program that starts. It can't cache hashes on a test
  # host's overlay filesystem, so it would run out of CPU budget on a busy machine.
  as_root web-1 'rm /etc/tiercel/indicators.d/incident-42.txt'
  check_cluster "$(edited web-1 /etc/tiercel/indicators.d)"

  step 'update an indicator feed from cron'
  from_docs botnets >"$(host_root web-1)/root/update-feed"
  cron web-1 root 'sh /root/update-feed'
  on web-1 systemctl stop cron
  eventually has_indicators botnets 1
  as_intruder web-1 'curl --silent http://192.0.2.66/'
  eventually is_in_chat 192.0.2.66
  check_cluster 'Connection to a threat indicator address on web-1'
}

enable_response() {
  local incident miner
  page=tasks/response
  step 'review a dry run'
  run_docs web-1 response.conf
  append_docs web-1 /etc/tiercel/agent.yaml 'mode: dry_run'
  restart_agent web-1
  as_intruder web-1 'cp /usr/bin/sleep xmrig; setsid --fork ./xmrig 600 &>/dev/null'
  eventually has_alert --source response --text 'would kill'
  run_docs services 'source = response'
  grep -q 'would kill' "$lab/output"
  miner=$(on web-1 pgrep --exact xmrig)

  step 'kill a miner through the proxy'
  as_root web-1 "sed -i 's/mode: dry_run/mode: enforce/' /etc/tiercel/agent.yaml; kill $miner"
  restart_agent web-1
  run_docs aggregator-1 'role responder'
  as_intruder web-1 'setsid --fork ./xmrig 601 &>/dev/null'
  eventually has_alert --rule 'Cryptocurrency miner started' --text 'xmrig 601'
  incident=$(has_alert --rule 'Cryptocurrency miner started' --limit 1 | jq --raw-output .incident)
  run_docs services 'incidents respond' "s|\bID\b|$incident|"
  ! on web-1 pgrep --exact xmrig || fail 'the miner is still running'
  run_docs services 'response suspend'
  run_docs web-1 'response list'
  check_cluster "$(edited web-1 /etc/tiercel/)" "$restarted_after_tutorial" \
    'Service unit or startup script changed on web-1: .*response.conf' \
    '(Cryptocurrency miner started|Tiercel response) on web-1'
}

# The old name keeps resolving to the old address, so anything that still uses it fails.
change_address() {
  local old new=10.77.0.23
  page=tasks/cluster
  step 'move a member to a new address'
  old=$(machine_address aggregator-3)
  on aggregator-3 sh -c "ip address del $old/24 dev ens33; ip address add $new/24 dev ens33; ip route add default via $gateway"
  sed -i "s/^$old /$new /" "$lab/etc-hosts"
  eventually prometheus_reports alerts '.alerts | any(.labels.alertname == "TiercelMemberDown")'
  run_docs aggregator-3 'cluster update' "s/10.0.0.23/$new/"
  replace_backend aggregator-3.example.org $new
  check_cluster
}

back_up() {
  local recipient
  page=tasks/backup
  step 'take manual, scheduled and encrypted backups'
  tag=test-packages run_docs aggregator-1 'cluster backup'
  run_docs aggregator-1 'interval: 24h'
  eventually prometheus_reports 'query?query=tiercel_aggregator_backup_last_success_timestamp_seconds>0' '.result != []'

  run_docs services age-keygen
  recipient=$(grep -o 'age1\S*' "$lab/output")
  as_root aggregator-1 "tiercelctl config show | sed 's/^backup: {/&recipients: [$recipient], /' >shared.yaml
    tiercelctl config apply shared.yaml"
  as_root services 'tiercelctl cluster backup encrypted.backup'
  run_docs services 'age --decrypt' s/FILE/encrypted.backup/
  check_cluster 'Tiercel internal: cluster keys handed over .*recipient'
}

# Reinstalls the same release. tests/delivery/upgrade.rs covers releases with different formats.
# Repacks the packages with the binaries of the simulated next release, which also changes the stored
# formats. See tests/support/upgrade/build.sh.
build_next_packages() {
  local name tree
  next_version=$(target/debug/tiercel-agent-next --version | grep -om 1 '[0-9]*\.[0-9]*\.[0-9]*')
  mkdir "$lab/next"
  for name in tiercel-agent tiercel-aggregator tiercelctl; do
    tree=$lab/next/$name
    dpkg-deb --raw-extract "$packages/${name}_"*.deb "$tree"
    [ $name = tiercelctl ] || strip -o "$tree/usr/bin/$name" "target/debug/$name-next"
    sed -i "s/^Version: .*/Version: $next_version/" "$tree/DEBIAN/control"
    rm -f "$tree/DEBIAN/md5sums"
    dpkg-deb -Znone --build "$tree" "$lab/next" >/dev/null
  done
}

copy_next_packages() { # copy_next_packages MACHINE
  rm "$lab/hosts/$1/root/root/"tiercel*.deb
  cp "$lab"/next/*.deb "$lab/hosts/$1/root/root/"
}

upgrade() {
  local machine tag=test-packages
  page=tasks/upgrading
  step 'upgrade the aggregators and the agents'
  build_next_packages
  for machine in "${machines[@]}"; do copy_next_packages "$machine"; done
  for machine in "${members[@]}"; do run_docs "$machine" 'install tiercel-aggregator'; done
  run_docs aggregator-1 'silence add'
  for machine in web-{1,2} aggregator-{1,2}; do run_docs "$machine" 'install tiercel-agent'; done
  run_docs aggregator-1 'agents list'
  run_docs aggregator-1 finalize-upgrade
  eventually agents_run "$next_version"
  check_cluster 'Tiercel internal: agent files modified on .*/usr/bin/tiercel-agent' "$restarted_after_tutorial"
  has_alert --rule '*agent files modified' --text /usr/bin/tiercel-agent |
    jq --exit-status --slurp 'all(.incident == null)' || fail 'the silence did not cover the upgrade'
}

remove_host() {
  step 'remove a host'
  page=tasks/install run_docs web-2 'purge tiercel-agent' <<<y >/dev/null
  on web-2 test ! -e /etc/tiercel
  page=tasks/agents run_docs services 'agents remove' s/web-1/web-2/
  agent_count=3
  check_cluster 'Logging or security service stopped on web-2: .*apt purge'
}

replace_member() {
  page=tasks/cluster
  step 'replace and uninstall the first member'
  add_machine aggregator-4 lab 10.77.0.24
  copy_next_packages aggregator-4
  test_hosts boot aggregator-4
  page=tutorials/hosts run_docs aggregator-4 'apt install ./tiercel-aggregator' >/dev/null
  run_docs aggregator-2 'add aggregator-4.example.org'
  page=tutorials/hosts run_docs aggregator-4 'tiercel-aggregator join' "s|TOKEN|$(printed_token)|; s/aggregator-1/aggregator-2/"
  allow_proxy aggregator-4
  allow_scraping aggregator-4
  replace_backend aggregator-1.example.org aggregator-4.example.org

  run_docs aggregator-2 'cluster remove'
  page=tasks/install run_docs aggregator-1 'purge tiercel-aggregator' <<<y >/dev/null
  on aggregator-1 test ! -e /var/lib/tiercel/aggregator -a ! -e /etc/tiercel/certs/ca.key
  members=(aggregator-{2,3,4})
  # This agent's configuration names only the removed member.
  restart_agent web-1
  log_in_as_admin
  # The cluster takes a minute to report a missing agent or a degraded component.
  sleep 75
  check_cluster 'Tiercel internal: cluster keys handed over .*aggregator-4' "$restarted_after_tutorial"
}

restore() {
  local machine incident incidents before='head -n 1 /etc/shadow' after='tail -c 1 /etc/shadow'
  page=tasks/backup
  step 'lose every member, and restore an encrypted backup'
  as_intruder web-1 "$before >/dev/null"
  eventually is_in_chat "$before"
  incidents=$(ctl incidents list --status open --output json | jq --raw-output .id)
  as_root services 'tiercelctl cluster backup last.backup'
  for machine in "${members[@]}"; do page=tasks/install run_docs "$machine" 'purge tiercel-aggregator' <<<y >/dev/null; done

  page=tutorials/hosts run_docs $ctl_host 'apt install ./tiercel-aggregator' >/dev/null
  as_root $ctl_host 'cat >NAME.backup' <"$lab/hosts/services/root/root/last.backup"
  run_docs $ctl_host 'restore --resume NAME' 's/^ssh \S* //; s/ <backup.key//' <"$lab/hosts/services/root/root/backup.key"

  # The incidents, the receiver's secret and the agents' certificates must all still work.
  for incident in ${incidents:?}; do ctl incidents show "$incident" >/dev/null; done
  eventually are_agents_healthy $agent_count
  resolve_incidents
  as_intruder web-1 "$after >/dev/null"
  eventually is_in_chat "$after"
}

ctl_host=aggregator-1 follow_tutorials
list_alerts >"$lab/checked-alerts"
create_services
test_hosts gateway ip route add local 192.0.2.0/24 dev lo

set_up_proxy
set_up_single_sign_on
push_rules
set_up_prometheus
add_indicator_feed
enable_response
change_address
back_up
upgrade
remove_host
replace_member
restore
step passed
