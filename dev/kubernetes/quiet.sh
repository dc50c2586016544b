# Checks that ordinary cluster life raises no warning for MINUTES (30 by default), with audit logs on.
# Sourced by test.sh.

build_quiet_images() {
  copy_programs proxy kube-proxy ip{,6}tables{,-save,-restore}
  cp --parents --recursive --dereference /usr/lib/*/xtables /lib/*/libm.so.6 proxy
  import_image proxy registry.k8s.io/kube-proxy:quiet

  copy_programs tools busybox curl mount nsenter umount /usr/lib/cni/loopback
  ln -s busybox tools/usr/bin/httpd
  import_image tools localhost/tools:quiet

  copy_programs servers coredns curl etcd nginx prometheus{,-node-exporter} redis-{cli,server} rsyslogd traefik
  cp --parents /usr/lib/*/rsyslog/{imfile,lmnet}.so servers
  import_image servers localhost/servers:quiet
}

# A new revision makes the kubelet replace the pod.
run_static_pod() { # run_static_pod REVISION
  cat >etcd.yaml <<END
apiVersion: v1
kind: Pod
metadata: {name: etcd, namespace: kube-system, labels: {revision: "$1"}}
spec:
  hostNetwork: true
  containers:
    - name: etcd
      image: localhost/servers:quiet
      command: [etcd, --unsafe-no-fsync, "--listen-peer-urls=http://127.0.0.1:12380",
        "--listen-client-urls=http://127.0.0.1:12379", "--advertise-client-urls=http://127.0.0.1:12379"]
      readinessProbe: {httpGet: {host: 127.0.0.1, port: 12379, path: /health}, timeoutSeconds: 10}
END
  mv etcd.yaml "$(dirname "$KUBECONFIG")/node-1/manifests"
  expect kubectl -n kube-system wait pods --selector "revision=$1" --for condition=Ready --timeout 1s
}

wait_for_rollouts() {
  local name
  for name in "$namespace" kube-system quiet; do
    kubectl -n "$name" rollout status daemonsets,deployments,statefulsets --timeout 10m
  done
}

run_ordinary_round() { # run_ordinary_round NUMBER
  namespace=kube-system replace_pods --selector 'app in (kube-proxy, coredns, node-monitor)'
  kubectl -n kube-system rollout restart daemonset/node-driver
  kubectl -n quiet set env deployments,statefulsets --all "ROUND=$1"
  kubectl -n quiet scale deployment/web --replicas $((2 + $1 % 2))
  run_static_pod "$1"
  wait_for_rollouts

  kubectl -n "$namespace" rollout restart daemonset/tiercel-agent
  wait_for_rollouts

  kubectl -n quiet create job "report-$1" --from cronjob/report
  kubectl -n quiet wait "job/report-$1" --for condition=Complete --timeout 5m
  kubectl -n quiet delete "job/report-$1"
  sleep 30
}

# Compares all alerts at Warning priority or higher with the arguments, each `RULE: WHO WHERE`.
warnings_are() {
  ship_audit_log || return
  ctl alerts list --priority warning --limit 1000 --output json >warnings.json || return
  jq --raw-output '.rule as $rule | .output_fields
    | "\($rule): \(."ka.user.name" // ."origin.kind" // "workload") \(."ka.target.namespace" // ."k8s.ns.name")"
  ' warnings.json | sort | diff <(printf '%s\n' "$@" | sort) - || ! jq --raw-output .output warnings.json
}

open_incident_of_user() {
  ctl incidents list --status open --output json |
    jq --slurp --exit-status --raw-output --arg user "$1" '.[]
      | select(.origin.user == $user and (.priority | IN("Warning", "Error", "Critical"))) | .id'
}

# Runs a declared image in a namespace where it isn't declared
deploy_impostor() {
  kubectl --kubeconfig deployer.conf -n quiet create -f - <<'END'
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: impostor}, spec: {selector: {matchLabels: {app: impostor}},
  template: {metadata: {labels: {app: impostor}}, spec: {terminationGracePeriodSeconds: 1, containers: [
    {name: driver, image: "localhost/tools:quiet", securityContext: {privileged: true},
     command: [sh, -c, "mount --bind /tmp /tmp; sleep 3600"]}]}}}}
END
}

test_quiet() {
  local namespace=tiercel-quiet round=0 deadline expected

  step 'report only the installation of the three privileged DaemonSets'
  build_quiet_images
  run_docs automation infrastructure_images 's,registry.example.org/storage/driver,localhost/tools,'
  install_with_audit --values infrastructure.yaml
  kubectl create namespace quiet
  kubeadm kubeconfig user --client-name deployer --org system:masters \
    --config "$(dirname "$KUBECONFIG")/kubeadm.yaml" >deployer.conf
  kubectl --kubeconfig deployer.conf create -f "$root/dev/kubernetes/quiet.yaml"
  run_static_pod $round
  wait_for_rollouts
  expected=("Privileged workload deployed: deployer kube-system"{,,})
  expect warnings_are "${expected[@]}"

  deadline=$((SECONDS + ${MINUTES:-30} * 60))
  while [ $SECONDS -lt $deadline ]; do
    step "raise no warning in round $((++round)) of rollouts, restarts and jobs"
    run_ordinary_round $round
    warnings_are "${expected[@]}"
  done

  step 'report an exec into infrastructure, and its image in another namespace despite a silence'
  ctl incidents resolve "$(open_incident_of_user deployer)" --classification benign --silence 30days
  kubectl -n kube-system exec daemonset/node-driver -c driver -- mount --bind /tmp /tmp
  deploy_impostor
  expect warnings_are "${expected[@]}" "Privileged workload deployed: deployer quiet" \
    'File system mounted in a container: '{'exec kube-system','workload quiet'{,}}
  expect open_incident_of_user deployer

  rm "$(dirname "$KUBECONFIG")/node-1/manifests/etcd.yaml"
  kubectl delete --wait=false -f "$root/dev/kubernetes/quiet.yaml"
  kubectl delete --wait=false namespace quiet
  uninstall
}
