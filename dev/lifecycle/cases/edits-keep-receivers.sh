#!/usr/bin/env bash
# The shared configuration has one owner, and no edit removes a receiver unnoticed.
source "$(dirname "$0")/../hosts.sh"

has_receiver() { prints "name: $1" on 1 tiercelctl config show; }
apply() { on 1 tiercelctl config apply "$tmp_dir/$1" "${@:2}" </dev/null; }
install_copy() { on "$1" install -m 644 "$tmp_dir/$2" /etc/tiercel/shared.yaml; } # install_copy NUMBER FILE
are_copies_current() { ! doctor_reports 'config of member'; }

create_cluster 3
add_webhook 1 http://10.0.0.254/chat chat --no-test

step 'an edit of an old version is rejected'
on 1 tiercelctl config show >ada.yaml
add_webhook 2 http://10.0.0.254/pager pager --no-test
echo 'dedup: {window: 10m}' >>ada.yaml
expect_failure 'based on version 3, but the current version is 4' apply ada.yaml --yes
has_receiver pager

step 'a file without a version needs confirmation to remove a receiver'
sed -i '/^version:/d' ada.yaml
expect_failure 'would remove receiver .pager' apply ada.yaml
has_receiver pager
apply ada.yaml --yes
refute has_receiver pager
on 1 tiercelctl config rollback
has_receiver pager

step 'a route that takes all alerts needs confirmation, even with a version'
prepend_route() { on 1 tiercelctl config show | sed "s/^  routes:\$/&\n    - $1/" >routes.yaml; }
prepend_route '{receiver: log}'
prints 'makes the later routes to `pager`' apply routes.yaml --dry-run
expect_failure 'would remove.*all routes to receiver .pager' apply routes.yaml
apply routes.yaml --yes
expect doctor_reports '`route.routes[0]` makes the later routes'
expect prints 'receiver `pager` gets no alerts' on 1 tiercel-aggregator check

step 'a new receiver goes in front of that route'
add_webhook 1 http://10.0.0.254/mail mail 2>warnings
grep unreachable warnings
has_received mail 'Test alert'
on 1 tiercelctl config rollback 4 --yes

step "a route that takes all of the last day's alerts needs confirmation too"
prepend_route '{receiver: log, matchers: ["k8s.ns.name != prod"]}'
expect_failure 'would remove.*all traffic to receiver .pager' apply routes.yaml
prepend_route '{receiver: log, matchers: ["k8s.ns.name = dev"]}'
apply routes.yaml

step 'shared keys in aggregator.yaml are errors'
cat >siem.yaml <<'YAML'
route: {receiver: siem}
receivers: [{name: siem, webhook: {url: "http://10.0.0.254/siem"}}]
YAML
on 2 sh -c 'cat >>/etc/tiercel/aggregator.yaml' <siem.yaml
expect_failure 'receivers. belongs in the shared configuration' on 2 tiercel-aggregator check
expect doctor_reports 'belongs in the shared configuration'
has_receiver pager
on 2 sed -i '/siem/d' /etc/tiercel/aggregator.yaml

step 'a file becomes the owner only on request'
for number in 1 2 3; do
  install_copy $number siem.yaml
  on $number sh -c 'echo "cluster: {config_file: /etc/tiercel/shared.yaml}" >>/etc/tiercel/aggregator.yaml'
  prints 'config owner file' on $number tiercel-aggregator check
  stop $number
  start $number
done
expect doctor_reports 'the API owns the shared configuration'
expect has_receiver pager
expect_failure 'would remove receiver .chat' on 1 tiercelctl config owner file </dev/null
on 1 tiercelctl config owner file --yes
has_receiver siem
expect are_copies_current

step 'the API cannot edit what a file owns'
expect_failure /etc/tiercel/shared.yaml apply ada.yaml --yes
expect_failure /etc/tiercel/shared.yaml on 1 tiercelctl config rollback --yes
expect_failure /etc/tiercel/shared.yaml add_webhook 1 http://10.0.0.254/desk desk

step 'a stale copy changes nothing, but a rollback on a majority does'
sed 's/siem/desk/g' siem.yaml >desk.yaml
install_copy 1 desk.yaml
expect has_receiver desk
expect doctor_reports 'differs from'
for number in 2 3; do install_copy $number desk.yaml; done
expect are_copies_current
install_copy 3 siem.yaml
expect doctor_reports 'differs from'
has_receiver desk
install_copy 2 siem.yaml
expect has_receiver siem
step passed
