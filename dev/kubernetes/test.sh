#!/usr/bin/env bash
# Tests the Helm chart by running the commands from the docs. Any arguments are passed on to
# `helm install`.
#
# If KUBECONFIG is set, runs in that cluster's tiercel-test namespace and deletes the namespace
# afterward. Otherwise, starts a local two-node cluster with the images from `make packages`, and
# also runs the tests that need node access and the suites sourced below.
#
# For the local cluster, TESTS selects any of `tutorial chart coverage gitops identity members
# response incidents escapes falco`, or `release` to test the output of `make release`. IPV6=1 makes
# the cluster IPv6-only, which the `incidents`, `escapes` and `falco` suites don't support.
#
# TESTS=quiet runs ordinary workloads for MINUTES (30 by default) and fails on any warning.
# TESTS=saturation overloads the CPUs for MINUTES (20 by default) and fails on any unhealthy component.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
source "$root/dev/shell.sh"
PATH=$PATH:$root/.tools/kubernetes/bin
source "$root/dev/kubernetes/coverage.sh"
source "$root/dev/kubernetes/escapes.sh"
source "$root/dev/kubernetes/falco.sh"
source "$root/dev/kubernetes/gitops.sh"
source "$root/dev/kubernetes/identity.sh"
source "$root/dev/kubernetes/incidents.sh"
source "$root/dev/kubernetes/quiet.sh"
source "$root/dev/kubernetes/response.sh"
source "$root/dev/kubernetes/saturation.sh"
source "$root/dev/kubernetes/tutorial.sh"
install_arguments=("$@")
namespace=tiercel-test
readonly nodes=(node-1 node-2) control_plane=10.213.0.2

on_node() { "$root/dev/kubernetes/cluster.sh" exec "$@"; } # on_node NODE COMMAND...

# These run in the control plane's network, which can reach all pods and Services.
in_cluster() { nsenter --net="$CLUSTER_NETWORK" "$@"; }
fetch() { in_cluster curl --silent --fail --insecure --noproxy '*' "$@"; }
serve() { nsenter --net="$CLUSTER_NETWORK" "$@" >"$1.log" 2>&1 & }

helm() {
  if [ "$1" = install ] || [ "$1" = template ] || [ "$1 $2" = "upgrade falco" ]; then
    command helm "$@" "${install_arguments[@]}"
  else
    command helm "$@"
  fi
}

# run_docs CHAPTER [TEXT [SED_SCRIPT]]: runs a chapter's commands in the test namespace
run_docs() {
  run_doc_blocks <(sed -E "s/(-n|namespace) tiercel\b/\1 $namespace/; ${3:-}" "$root"/docs/*/"$1.md") \
    test-cluster "${2:-}"
}

expect() { wait_until 180 after_delay "$@" || {
  echo "timed out after 3 minutes: $*" >&2
  exit 1
}; }
after_delay() { sleep 1 && "$@"; }

# Deletes controller-managed pods and waits for the old ones to disappear. kubectl's built-in wait
# hangs if a replacement pod takes the same name between two of its requests.
replace_pods() { # replace_pods NAME...|--selector SELECTOR
  local old
  old=$(kubectl -n "$namespace" get pods "$@" -o custom-columns=:.metadata.uid --no-headers)
  kubectl -n "$namespace" delete pods "$@" --wait=false
  expect are_pods_gone "$old"
}

are_pods_gone() { # are_pods_gone UIDS (one per line)
  local current
  current=$(kubectl -n "$namespace" get pods -o custom-columns=:.metadata.uid --no-headers) &&
    ! grep -qF "$1" <<<"$current"
}

ctl() { kubectl -n "$namespace" exec tiercel-aggregator-1 -- tiercelctl "$@"; }
list_contains() { ctl "$1" list | grep -F "$2"; }

is_notified() {
  kubectl -n "$namespace" logs --selector app.kubernetes.io/component=aggregator --tail 1000 |
    grep "Sensitive file read.*k8s_pod_name=$1"
}

agent_pod() { # agent_pod NODE
  kubectl -n "$namespace" get pods --selector app.kubernetes.io/component=agent \
    --field-selector "spec.nodeName=$1" -o name
}

container_id() { # container_id NAMESPACE pod/NAME
  kubectl -n "$1" get "$2" -o 'jsonpath={.status.containerStatuses[0].containerID}' | sed 's|.*/||'
}

# container_pids ID NAME: prints this machine's PIDs for a container's processes with that name
container_pids() {
  local pid
  for pid in $(pgrep --exact "$2"); do
    if grep -qs "$1" "/proc/$pid/cgroup"; then echo "$pid"; fi
  done
}

agent_image() {
  kubectl -n "$namespace" get daemonsets --selector app.kubernetes.io/component=agent \
    -o 'jsonpath={.items[0].spec.template.spec.containers[0].image}'
}

# copy_programs DIRECTORY PROGRAM...: creates a root filesystem with a shell and these programs
copy_programs() {
  local programs
  programs=$(which sh cat cp grep hostname mkdir sleep test "${@:2}")
  mkdir -p "$1"/{etc,run,usr/bin}
  mkdir -m 1777 "$1/tmp"
  cp $programs "$1/usr/bin"
  cp --parents $(ldd $programs 2>/dev/null | grep -o '/\S* ' | sort -u) "$1"
  printf '%s\n' root:x:0:0::/: nobody:x:65534:65534::/: >"$1/etc/passwd"
  printf '%s\n' root:x:0: nogroup:x:65534: >"$1/etc/group"
}

import_image() { # import_image DIRECTORY NAME
  local node
  tar -C "$1" -c . | podman import -q --change 'ENV PATH=/usr/bin' - "$2"
  for node in "${nodes[@]}"; do podman save -q "$2" | on_node "$node" ctr -n k8s.io images import -; done
  podman rmi "$2"
}

# start_shell_pod NAMESPACE POD [OPTION...]: starts a pod to run test commands in
start_shell_pod() {
  expect kubectl -n "$1" get serviceaccount default
  kubectl -n "$1" run "$2" --image "$(agent_image)" "${@:3}" --command -- \
    sh -c 'trap exit TERM; sleep 3600 & wait'
  kubectl -n "$1" wait --for condition=Ready "pod/$2" --timeout 3m
}

# Prints the `kubectl run` option that selects a node.
placed_on() { echo "--overrides={\"spec\": {\"nodeName\": \"$1\"}}"; }

# trigger_alert POD [OPTION...]: reads /etc/shadow in a new pod and waits for the notification
trigger_alert() {
  kubectl -n "$namespace" run "$1" --image "$(agent_image)" --restart Never "${@:2}" --command -- \
    sh -c "echo >/etc/shadow; cat /etc/shadow; sleep 5"
  expect is_notified "$1"
}

test_installation() {
  step 'install, then check notifications before and after restarting all aggregators'
  run_docs chart 'kubectl label'
  run_docs kubernetes 'helm install tiercel'
  trigger_alert first
  kubectl -n "$namespace" rollout restart statefulset/tiercel-aggregator
  kubectl -n "$namespace" rollout status statefulset/tiercel-aggregator --timeout 10m
  trigger_alert second
  run_docs kubernetes 'alerts list'
}

test_nodes() {
  step "report each pod's alert once, from the pod's own node"
  local node
  for node in "${nodes[@]}"; do trigger_alert "on-$node" "$(placed_on "$node")"; done
  ctl alerts list --rule 'Sensitive file read*' --output json |
    jq --raw-output '"\(.output_fields."k8s.pod.name") \(.hostname)"' | grep ^on- | sort |
    diff - <(printf '%s\n' 'on-node-1 node-1' 'on-node-2 node-2')
}

has_owner() { ctl alerts list --output json | grep "\"k8smeta.workload.name\": *\"$1\""; }

test_owners() {
  step 'report the Deployment or CronJob that owns a pod'
  local image work='echo >/etc/shadow; for i in $(seq 10); do cat /etc/shadow; sleep 2; done'
  image=$(agent_image)
  kubectl -n "$namespace" create deployment shop --image "$image" -- sh -c "$work"
  kubectl -n "$namespace" create cronjob report --image "$image" --schedule '* * * * *' \
    -- sh -c "$work"
  expect has_owner shop
  expect has_owner report
  kubectl -n "$namespace" delete deployment/shop cronjob/report
}

agents_are_scheduled_on() {
  kubectl -n "$namespace" get pods --selector app.kubernetes.io/component=agent \
    -o 'jsonpath={..matchFields[0].values[0]}' |
    xargs -n 1 | sort | xargs | grep -x "$1"
}

test_scheduling() {
  step 'schedule agents on tainted nodes, but not on Windows, Fargate or unsupported architectures'
  local name os architecture compute
  while read -r name os architecture compute; do
    kubectl create -f - \
      <<<"{apiVersion: v1, kind: Node, spec: {taints: [{key: dedicated, effect: NoSchedule}]}, metadata: {name: $name,
      labels: {test: nodes, kubernetes.io/os: $os, kubernetes.io/arch: $architecture, eks.amazonaws.com/compute-type: $compute}}}"
  done <<'END'
windows windows amd64 ec2
mainframe linux s390x ec2
fargate linux amd64 fargate
tainted linux amd64 ec2
END
  expect agents_are_scheduled_on 'node-1 node-2 tainted'
  [ "$(kubectl -n "$namespace" get daemonset tiercel-agent \
    -o 'jsonpath={.status.desiredNumberScheduled}')" = 3 ]
  kubectl delete nodes --selector test=nodes
  # Deleting a node doesn't wake the DaemonSet controller, so the pod that waits for it would stay.
  kubectl -n "$namespace" delete pods --selector app.kubernetes.io/component=agent \
    --field-selector status.phase=Pending
  expect agents_are_scheduled_on 'node-1 node-2'
}

test_maintenance() {
  step 'configure, back up and upgrade'
  echo https://localhost:9/ >slack-url
  run_docs kubernetes 'customRules:'
  run_docs kubernetes 'reset-then-reuse-values'
  expect list_contains rules 'Shell in the shop'
  expect list_contains receiver chat
  ctl cluster wait
  run_docs chart-members 'cluster backup'
  [ -s tiercel.backup ]
  run_docs upgrading
}

test_rule_update() {
  step 'update a mounted rule file without a tampering alert'
  kubectl -n "$namespace" rollout status daemonset/tiercel-agent --timeout 3m
  helm upgrade tiercel deploy/helm/tiercel -n "$namespace" --reuse-values \
    --values <(sed 's/Shell in the shop/Shell in the store/' values.yaml)
  kubectl -n "$namespace" annotate pods --selector app.kubernetes.io/component=agent refreshed=yes
  expect list_contains rules 'Shell in the store'

  # Alerts arrive in order, so any tampering alert would come before this one.
  kubectl -n "$namespace" run updated --image "$(agent_image)" --restart Never --command -- \
    sh -c "echo >/etc/shadow; cat /etc/shadow; sleep 5"
  expect has_alert_from updated
  ctl alerts list --rule 'Tiercel internal*' --output json >internal.json
  ! grep -F 'agent files modified' internal.json || exit 1

  # Prove that the file watch works. The spool is the only watched directory that the pod can write.
  kubectl -n "$namespace" exec daemonset/tiercel-agent -- \
    sh -c ': >"$0" && rm "$0"' /var/lib/tiercel/spool/planted
  expect is_reported_as_modified /var/lib/tiercel/spool/planted
}

has_alert_from() { ctl alerts list --condition "k8s.pod.name = $1" --output json | grep -F "$1"; }

is_reported_as_modified() {
  ctl alerts list --rule 'Tiercel internal: agent files modified' --output json | grep -F "$1"
}

doctor_reports() { { ctl cluster doctor || true; } | grep -F "$1"; }

# Succeeds if `cluster doctor` doesn't print the given text. Other warnings are expected, because
# nothing is listening at the receiver's URL.
doctor_omits() {
  ctl cluster doctor >doctor.txt || true
  grep quorum: doctor.txt && ! grep -F "$1" doctor.txt
}

test_missing_secret() {
  step 'restart a majority of the aggregators while a receiver Secret is missing'
  kubectl -n "$namespace" delete secret tiercel-receivers
  replace_pods tiercel-aggregator-{1,2}
  expect kubectl -n "$namespace" wait --for condition=Ready pod/tiercel-aggregator-{1,2} --timeout 1s
  expect ctl cluster wait
  expect doctor_reports slack-url

  # Check that writes work. They need a quorum, which must include one of the restarted members.
  ctl user add without-secret

  kubectl -n "$namespace" create secret generic tiercel-receivers --from-file=slack-url
  expect doctor_omits slack-url
}

# can_read_metrics NAMESPACE POD HOST:PORT
can_read_metrics() {
  kubectl -n "$1" exec "$2" -- sh -c "timeout 5 wget -qO- http://$3/metrics" |
    grep -c '^tiercel_'
}
cannot_read_metrics() { ! can_read_metrics "$@"; }

# Only members may connect to the Raft port. If another pod can, NetworkPolicies aren't enforced.
enforces_policies() {
  local member
  member=$(kubectl -n "$namespace" get pod tiercel-aggregator-1 -o 'jsonpath={.status.podIP}')
  kubectl -n "$namespace" exec unrelated -- \
    sh -c "nc -w 3 $member 5051 -e true || echo blocked" |
    grep -x blocked
}

test_scrapers() {
  step 'expose metrics to all pods, then restrict them to scrapers'
  local target monitoring=$namespace-monitoring
  local targets=("tiercel.$namespace.svc:"{2801,2804} "tiercel-agent.$namespace.svc:8765")
  kubectl create namespace "$monitoring"
  start_shell_pod "$monitoring" prometheus --labels app.kubernetes.io/name=prometheus
  start_shell_pod "$namespace" unrelated
  for target in "${targets[@]}"; do expect can_read_metrics "$namespace" unrelated "$target"; done

  run_docs chart 'scrapers:'
  sed -i "s/name: monitoring/name: $monitoring/" scrapers.yaml
  run_docs chart 'values scrapers.yaml'
  if enforces_policies; then
    for target in "${targets[@]}"; do expect cannot_read_metrics "$namespace" unrelated "$target"; done
  else
    skip 'this cluster does not enforce NetworkPolicies, so any pod can still read the metrics'
  fi
  for target in "${targets[@]}"; do expect can_read_metrics "$monitoring" prometheus "$target"; done

  kubectl -n "$namespace" delete pod unrelated
}

has_voters() {
  ctl cluster status --output json |
    jq -e --argjson count "$1" '[.members[].voter] == [range($count) | true]'
}
has_logged() { kubectl -n "$namespace" logs "$1" | grep "$2"; }

test_lost_volume() {
  step 'replace the member that bootstrapped the cluster, and restart it without its token'
  kubectl -n "$namespace" delete pvc data-tiercel-aggregator-1 --wait=false
  replace_pods tiercel-aggregator-1
  expect has_logged tiercel-aggregator-1 'tiercelctl cluster remove'
  kubectl -n "$namespace" exec tiercel-aggregator-2 -- tiercelctl cluster remove \
    tiercel-aggregator-1
  expect has_voters 3
  replace_pods tiercel-aggregator-1
  expect ctl cluster wait
  expect ctl cluster transfer-leadership tiercel-aggregator-1
  trigger_alert third
  ctl cluster status
}

test_members() {
  step 'scale from one aggregator to three, then five'
  local namespace=tiercel-members replicas old
  helm install tiercel deploy/helm/tiercel -n "$namespace" --create-namespace \
    --set aggregator.replicas=1 --wait
  ctl user add before-backup
  for replicas in 3 5; do
    run_docs chart-members 'replicas:-5'
    expect has_voters $replicas
  done
  ctl alerts list --priority warning --limit 1000 --output json >warnings.json
  ! grep -F aggregator/joined warnings.json || exit 1
  expect_failure 'remove members' helm upgrade tiercel deploy/helm/tiercel -n "$namespace" --reuse-values \
    --set aggregator.replicas=3
  step 'scale down to three'
  replicas=3 run_docs chart-members 'replicas:-3'
  expect has_voters 3

  step 'replace a member'
  old=$(kubectl -n "$namespace" get pod tiercel-aggregator-1 -o 'jsonpath={.metadata.uid}')
  run_docs chart-members 'lost=tiercel'
  expect are_pods_gone "$old"
  expect has_voters 3

  step 'restore a backup'
  run_docs chart-members 'cluster backup'
  ctl user add after-backup
  run_docs chart-members 'continue_with()'
  run_docs chart-members 'restore backup'
  expect has_voters 3
  list_contains user before-backup
  ! list_contains user after-backup || exit 1

  step 'recover from the loss of two volumes'
  ctl user add before-loss
  kubectl -n "$namespace" delete pvc data-tiercel-aggregator-{1,3} --wait=false
  replace_pods tiercel-aggregator-{1,3}
  run_docs chart-members 'force-new-cluster'
  expect has_voters 3
  list_contains user before-loss

  step 'scale down to one'
  kubectl -n "$namespace" rollout status statefulset/tiercel-aggregator --timeout 5m
  replicas=1 removed='3 2' run_docs chart-members 'replicas:-3'
  expect has_voters 1
  trigger_alert last
  uninstall
}

test_release() {
  step 'install a release from a registry, verified by cosign'
  local -x REGISTRY=127.0.0.1:5000/tiercel COSIGN_KEY=$PWD/cosign.key COSIGN_PASSWORD= \
    PATH=$root/.tools/release/bin:$PATH
  local published
  cosign() { in_cluster cosign "$@"; }
  helm() { in_cluster helm "$@" $([ "$1" != pull ] || echo --plain-http); }
  start_registry
  cosign generate-key-pair
  published=$(in_cluster "$root/deploy/packages/publish.sh" --plain-http "$REGISTRY")
  run_doc_blocks "$root/docs/tasks/releases.md" test-release 'cosign verify --key'
  helm install tiercel tiercel@*.tgz -n "$namespace" --create-namespace \
    --set "images.registry=$REGISTRY" --wait "${install_arguments[@]}"
  trigger_alert released
  kubectl -n "$namespace" get pods -o 'jsonpath={..image}' | xargs -n 1 | grep @ | sort -u |
    diff - <(grep -v /charts/ <<<"$published")
}

# Checks every thread of a process and its descendants.
check_sys_admin_is_dropped() { # check_sys_admin_is_dropped PID
  local sets set child cap_sys_admin=21
  sets=$(sed -n 's/^CapPrm:\s*//p' "/proc/$1"/task/*/status)
  for set in $sets; do [ $((0x$set >> cap_sys_admin & 1)) = 0 ]; done
  for child in $(pgrep --parent "$1"); do check_sys_admin_is_dropped "$child"; done
}

# copy_container NODE ID: copies a container's image and volumes from the node, and prints an OCI
# configuration that runs the copy on this machine
copy_container() {
  local bundle=/run/containerd/io.containerd.runtime.v2.task/k8s.io/$2 config volumes
  local is_on_node='startswith("/var/lib/") or startswith("/run/containerd/")'
  config=$(on_node "$1" cat "$bundle/config.json")
  volumes=$(jq --raw-output ".mounts[].source | select($is_on_node)" <<<"$config")
  mkdir "$1"
  on_node "$1" cp --archive --parents "$bundle/rootfs" $volumes "$PWD/$1"
  jq --arg copy "$PWD/$1" --arg rootfs "$bundle/rootfs" \
    ".root.path = \$copy + \$rootfs | (.mounts[].source | select($is_on_node)) |= \$copy + ." <<<"$config"
}

test_privileges() {
  step 'detect attacks with pod capabilities and seccomp restrictions applied'
  local id
  id=$(container_id "$namespace" "$(agent_pod node-1)")
  copy_container node-1 "$id" >container.json
  jq --exit-status '.linux.seccomp.defaultAction == "SCMP_ACT_ERRNO"' container.json
  check_sys_admin_is_dropped "$(container_pids "$id" tiercel-agent)"
  kubectl -n "$namespace" exec daemonset/tiercel-agent -- \
    sh -c 'wget -qO- http://127.0.0.1:8765/metrics' |
    grep -x 'tiercel_agent_seccomp_active 1'
  export AGENT_CONTAINER=$PWD/container.json
  "$root/dev/kubernetes/test-agent.sh" confined-agent.sh
  # The excluded test needs to substitute its own mounts for the host's.
  TIERCEL_TEST_AGENT=$root/dev/kubernetes/confined-agent.sh cargo nextest run \
    --manifest-path "$root/Cargo.toml" --locked \
    --no-fail-fast --retries 0 --workspace --test daemon \
    -E 'not test(nss_users_are_resolved)'
}

uninstall() {
  helm -n "$namespace" uninstall tiercel || true
  kubectl delete namespace "$namespace"{,-monitoring} --ignore-not-found --wait=false
}

show_pods() {
  local namespace pod
  kubectl get pods --all-namespaces || return 0
  kubectl get pods --all-namespaces --no-headers | while read -r namespace pod _; do
    kubectl -n "$namespace" logs "$pod" --all-containers --prefix --tail 10 || true
  done
}

in_existing_cluster() {
  kubectl create namespace "$namespace"
  trap 'uninstall; rm -rf "$tmp_dir"' EXIT
  test_installation
  test_owners
  test_lost_volume
  test_maintenance
  test_rule_update
  test_missing_secret
  test_scrapers
}

in_new_cluster() {
  local environment capabilities node
  [ -e "$root/target/packages/SHA256SUMS" ] || {
    echo "no images; run 'make packages'" >&2
    exit 1
  }
  trap '[ $? = 0 ] || show_pods; kill $(jobs -p) 2>/dev/null || true; "$root/dev/kubernetes/cluster.sh" stop; rm -rf "$tmp_dir"' EXIT
  environment=$("$root/dev/kubernetes/cluster.sh" start)
  source "$environment"
  if ! can_grant_sys_resource; then
    capabilities=$(sed -n 's/^ *add: \[\(.*\), SYS_RESOURCE\]$/\1/p' "$root/deploy/helm/tiercel/values.yaml")
    install_arguments+=(--set "agent.securityContext.capabilities.add={${capabilities// /}}")
  fi
  for node in "${nodes[@]}"; do (
    ctr() { on_node "$node" ctr "$@"; }
    cd "$root/target/packages" && run_docs air-gapped
  ); done
  for test in ${TESTS:-tutorial chart coverage gitops identity members response incidents escapes falco}; do "test_$test"; done
}

test_chart() {
  kubectl create namespace "$namespace"
  test_installation
  test_nodes
  test_scheduling
  test_owners
  test_lost_volume
  test_maintenance
  test_rule_update
  test_missing_secret
  test_scrapers
  test_privileges
  uninstall
}

tmp_dir=$(mktemp -d)
cd "$tmp_dir"
ln -s "$root/deploy" .
if [ -n "${KUBECONFIG:-}" ]; then in_existing_cluster; else in_new_cluster; fi
step passed
