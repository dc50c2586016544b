# Checks that every component stays healthy while both nodes' CPUs are saturated for MINUTES (20 by
# default). Sourced by test.sh.

# Each pod runs four busy loops per CPU, and keeps starting processes for the agent to look up. The
# loops end by themselves, even if the test is interrupted.
saturate_cpus() { # saturate_cpus SECONDS
  local node script="
    for _ in \$(seq $((4 * $(nproc)))); do timeout $1 sh -c 'while true; do true; done' & done;
    timeout $1 sh -c 'while sleep 0.1; do /bin/busybox touch /tmp/file; /bin/busybox rm /tmp/file; done';
    wait"
  for node in "${nodes[@]}"; do
    kubectl -n "$namespace" create -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: load-$node, labels: {app: load}}, spec: {nodeName: $node, restartPolicy: Never,
  containers: [{name: load, image: "$(agent_image)", command: [sh, -c, "$script"], resources: {requests: {cpu: 500m}}}]}}
END
  done
  kubectl -n "$namespace" wait pods --selector app=load --for condition=Ready --timeout 3m
}

test_saturation() {
  step 'stay healthy while the CPUs are saturated'
  local namespace=tiercel-saturation duration=$((${MINUTES:-20} * 60)) deadline
  helm install tiercel deploy/helm/tiercel -n "$namespace" --create-namespace --wait
  expect are_agents_healthy
  expect ctl cluster doctor

  saturate_cpus $duration
  deadline=$((SECONDS + duration))
  while [ $SECONDS -lt $deadline ]; do
    are_agents_healthy >/dev/null || { ctl agents list && exit 1; }
    ctl cluster doctor >doctor.txt || { cat doctor.txt && exit 1; }
    sleep 2
  done

  # Alerts also reveal any problems between the samples.
  ctl alerts list --rule 'Tiercel internal*' --priority warning --output json >internal.json
  [ ! -s internal.json ] || { jq --raw-output .output internal.json && exit 1; }
  uninstall
}
