# Tests migrating from Falco, using real Falco rules in a registry, Prometheus, Traefik and a
# browser. Sourced by test.sh.

readonly falco_rules=${TIERCEL_COMPAT_DIR:-$root/.compat-data}/rules charts=$root/.compat-data/charts

read_shadow() { on_node node-1 cat /etc/shadow >/dev/null; }
agent_has_logged() { kubectl -n falco logs "$(agent_pod node-1)" -c falco | grep -- "$1"; }

start_registry() {
  echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/registry}}, http: {addr: ':5000'}}" >registry.yaml
  fetch "http://$control_plane:5000/v2/" >/dev/null || serve docker-registry serve registry.yaml
  expect fetch "http://$control_plane:5000/v2/"
}

# Pushes Falco's rules to a local registry that stands in for ghcr.io.
push_rules() {
  local repository=http://$control_plane:5000/v2/falcosecurity/rules/falco-rules file digest blobs=()
  start_registry
  tar -C "$falco_rules" -czf layer.v1+tar.gz falco_rules.yaml
  echo '{}' >config.v1+json
  for file in config.v1+json layer.v1+tar.gz; do
    digest=sha256:$(sha256sum $file | cut -c -64)
    fetch -T $file "$(fetch -i -X POST "$repository/blobs/uploads/" | tr -d '\r' |
      sed -n 's/^Location: //p')&digest=$digest"
    blobs+=("{\"mediaType\": \"application/vnd.cncf.falco.rulesfile.$file\", \"digest\": \"$digest\", \"size\": $(wc -c <$file)}")
  done
  fetch -X PUT -H 'Content-Type: application/vnd.oci.image.manifest.v1+json' \
    "$repository/manifests/5" \
    --data "{\"schemaVersion\": 2, \"config\": ${blobs[0]}, \"layers\": [${blobs[1]}]}"
  install_arguments+=(--set
    "agent.config.rules.pull.mirror=$control_plane:5000,agent.config.rules.pull.plain_http=true")
}

# Starts Prometheus with the conventional annotation-based Service discovery.
start_prometheus() {
  cat >prometheus.yaml <<END
global: {scrape_interval: 2s}
scrape_configs:
  - job_name: services
    kubernetes_sd_configs: [{role: endpoints, kubeconfig_file: $KUBECONFIG}]
    relabel_configs:
      - {source_labels: [__meta_kubernetes_service_annotation_prometheus_io_scrape], regex: "true", action: keep}
      - source_labels: [__address__, __meta_kubernetes_service_annotation_prometheus_io_port]
        regex: '(.+?)(?::\d+)?;(\d+)'
        replacement: \$1:\$2
        target_label: __address__
END
  serve prometheus --config.file=prometheus.yaml --storage.tsdb.path=prometheus \
    --web.listen-address=127.0.0.1:9090
}

query_is() {
  fetch http://127.0.0.1:9090/api/v1/query --data-urlencode "query=$1" |
    jq -e --arg value "$2" '.data.result[0].value[1] == $value'
}
node_address() { kubectl get node "$1" -o 'jsonpath={.status.addresses[0].address}'; }
browse() { in_cluster node "$root/dev/kubernetes/log-in.mjs" "$@"; }

# Counts the /etc/shadow alerts in the logs of the pods matching SELECTOR.
count_logged_alerts() { # count_logged_alerts SELECTOR OPTION...
  kubectl -n falco logs --tail 1000 --selector "$@" | grep -c '^{.*"Read sensitive file untrusted"'
}

test_integrations() {
  step "collect logs by Falco's label and container name, and post to falcosidekick's Service"
  run_docs falco-kubernetes 'logs --selector' | grep -c 'Read sensitive file untrusted'
  [ "$(count_logged_alerts app.kubernetes.io/name=falco --container falco)" = 1 ]
  [ "$(count_logged_alerts app.kubernetes.io/instance=falco --all-containers)" = 1 ]

  start_shell_pod falco sender
  echo '{"rule": "From another sender", "priority": "Notice"}' |
    kubectl -n falco exec -i sender -- sh -c 'wget -qO- --post-data "$(cat)" http://falco-falcosidekick:2801/'
  expect falco_ctl_prints 'From another sender' alerts list
  kubectl -n falco delete pod sender
}

test_guide() {
  step 'follow a Falco installation guide'
  local name address method=/falco.version.service/version \
    events_query='sum(falco_events{rule="Read sensitive file untrusted"})'
  local grpc_options=(--header 'content-type: application/grpc' --data-binary "@$PWD/empty-message" --include)
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt 2>/dev/null
  for name in server client; do
    openssl req -newkey rsa:2048 -nodes -subj /CN=localhost -keyout $name.key |
      openssl x509 -req -CA ca.crt -CAkey ca.key -out $name.crt
  done 2>/dev/null
  run_docs falco-kubernetes 'helm install falco'
  kubectl -n falco patch svc falco-falcosidekick-ui \
    --patch '{"spec":{"type":"NodePort","ports":[{"nodePort":32000,"port":2802,"protocol":"TCP","targetPort":2802}]}}'
  kubectl -n falco get svc falco-falcosidekick-ui -o json | jq -e '.spec.ports | length == 1'
  start_prometheus
  expect agent_has_logged 'trigger="pull"'
  read_shadow
  expect query_is 'count(up == 1)' 5
  expect query_is "$events_query" 1
  test_integrations
  PASSWORD=admin NEW_PASSWORD=$(openssl rand -hex 12) browse "http://$(node_address node-2):32000" \
    'Read sensitive file untrusted'
  expect kubectl -n falco exec falco-aggregator-1 -- tiercelctl cluster doctor
  expect kubectl -n falco exec falco-aggregator-1 -- tiercelctl cluster transfer-leadership
  sleep 5
  query_is "$events_query" 1
  kubectl -n falco exec falco-aggregator-1 -- tiercelctl --server 'https://[::1]:2802' cluster wait

  head -c 5 /dev/zero >empty-message
  address=$(kubectl -n falco get endpointslices --selector kubernetes.io/service-name=falco-grpc \
    -o 'jsonpath={..endpoints[0].addresses[0]}')
  fetch "https://$address:5060$method" "${grpc_options[@]}" --cert client.crt --key client.key |
    grep -ao 'grpc-status: 0'
  on_node node-1 curl --silent --noproxy '*' --http2-prior-knowledge --unix-socket /run/falco/falco.sock \
    "http://localhost$method" "${grpc_options[@]}" | grep -ao 'grpc-status: 0'
  helm uninstall falco -n falco
  kubectl delete namespace falco
}

delete_agent_data() {
  local node
  for node in "${nodes[@]}"; do on_node "$node" rm -rf /var/lib/tiercel/falco-falco; done
}

assemble_falco_chart() {
  cp -r "$charts/falco-9.1" falco
  sed -i '/^  - name: k8s-metacollector/,$d' falco/Chart.yaml
  mkdir falco/charts
  cp -r "$charts/falcosidekick-0.12" falco/charts/falcosidekick
}

# upgrade_release OPTION...: upgrades $release, and checks that its agents still pull Falco's rules
upgrade_release() {
  command helm upgrade "$release" deploy/helm/tiercel -n falco "$@" "${install_arguments[@]}"
  kubectl -n falco rollout status "daemonset/$release-agent" --timeout 3m
  expect falco_ctl_prints 'Read sensitive file untrusted' rules list
  kubectl -n falco get configmap "$release-agent" -o yaml | grep -F falco-rules:5
}

has_ingress_tls() {
  kubectl -n falco get ingress falco -o json | jq --exit-status '.spec.tls == [{hosts: ["alerts.example.org"]}]'
}

test_upgrade_from_falco() {
  step "upgrade a Falco Helm release behind a proxy, with no default storage class"
  kubectl annotate storageclass directory storageclass.kubernetes.io/is-default-class-
  cat >values.yaml <<'END'
image: &image {pullPolicy: Never}
driver: {kind: modern_ebpf}
falcoctl: {image: *image}
falcosidekick:
  enabled: true
  image: *image
  config: {existingSecret: chat, slack: {minimumpriority: critical}, teams: {webhookurl: CHANGE-ME}}
  webui:
    enabled: true
    image: *image
    initContainer: {image: {registry: localhost}}
    ingress:
      enabled: true
      hosts: [{host: alerts.example.org, paths: [{path: /}]}]
      tls: [{hosts: [alerts.example.org]}]
falco: {httpOutput: {enabled: true}}
extra: {env: [{name: HTTPS_PROXY, value: "http://127.0.0.1:9"}]}
customRules:
  tuning.yaml: |-
    - {rule: Read sensitive file untrusted, output: tuned=yes, override: {output: append}}
END
  command helm install falco ./falco -n falco --create-namespace --values values.yaml
  kubectl -n falco create secret generic chat --from-literal=SLACK_WEBHOOKURL=http://127.0.0.1:9/
  delete_agent_data
  dpkg-deb --extract "$root"/target/packages/tiercelctl_*.deb package
  PATH=$PWD/package/usr/bin:$PATH run_docs falco-kubernetes 'config preview'
  run_docs falco-kubernetes 'helm upgrade falco'
  expect agent_has_logged 'trigger="pull"'
  read_shadow
  expect agent_has_logged tuned=yes
  has_ingress_tls
  kubectl -n falco get pod falco-aggregator-1 | grep Pending

  step 'add aggregator volumes, then check that alerts arrive and the manifest has not drifted'
  expect_failure 'Change the volumes' helm upgrade falco deploy/helm/tiercel -n falco --reuse-values \
    --set aggregator.persistence.storageClassName=directory
  class=directory run_doc_blocks \
    <(sed -E 's/(-n|namespace|upgrade) tiercel\b/\1 falco/g' "$root/docs/tasks/chart-members.md") \
    test-cluster 'class:-fast'
  expect falco_ctl_prints tuned=yes alerts list --output json
  falco_ctl_prints slack receiver list
  run_docs falco-kubernetes 'receiver list'
  falco_ctl_prints warning: cluster doctor | tee warnings
  cut -d: -f3 warnings | sort -u |
    diff - <(printf ' %s\n' falco.httpOutput image.pullPolicy teams)
  helm get manifest falco -n falco |
    kubectl diff --server-side --field-manager helm -f - >manifest.diff || [ $? = 1 ]
  # Ignore the metadata that Helm adds on installation. Argo CD wouldn't add it.
  ! grep '^[-+] ' manifest.diff | grep -v -e meta.helm.sh -e annotations: -e generation: || exit 1

  step 'log in through Traefik'
  serve traefik --providers.kubernetesingress --global.checknewversion=false \
    --entrypoints.web.address=127.0.0.1:80 \
    --entrypoints.secure.address=127.0.0.1:443 --entrypoints.secure.http.tls
  expect fetch --resolve alerts.example.org:443:127.0.0.1 https://alerts.example.org/
  PASSWORD=admin NEW_PASSWORD=$(openssl rand -hex 12) browse https://alerts.example.org \
    'Read sensitive file untrusted' falco.httpOutput
  browse http://alerts.example.org 'Logging in requires HTTPS'

  step "keep the rules and the Ingress's TLS when upgrading with only the preview's values"
  upgrade_release --values falco-values.yaml --set aggregator.persistence.storageClassName=directory
  has_ingress_tls
  kubectl annotate storageclass directory storageclass.kubernetes.io/is-default-class=true
  helm uninstall falco -n falco
}

# alerts_are RULE EXPECTED...: compares a rule's distinct alerts, each `NAMESPACE/CONTAINER ORIGIN`
alerts_are() {
  falco_ctl alerts list --rule "$1" --limit 1000 --output json | jq --raw-output '.output_fields
    | "\(."k8s.ns.name")/\(."container.name") \(."origin.kind" // "workload")"' |
    sort -u | diff <(printf '%s\n' "${@:2}" | sort) -
}

test_later_upgrades() {
  step "keep Falco's rules in a release that has neither Falco's name nor any of its values"
  local reuse_option
  command helm install "$release" ./falco -n falco
  for reuse_option in --reuse-values --reset-then-reuse-values ''; do
    upgrade_release $reuse_option --set "aggregator.replicas=1,commonLabels.after=upgrade$reuse_option"
  done
  ! falco_ctl_prints 'rules changed' alerts list --priority critical || exit 1
}

test_own_api_requests() {
  step "report API requests from intruders and impostors, but not from the release's own programs"
  local image request='TMPDIR=/dev/shm tiercel-certs kubernetes stolen'
  image=$(kubectl -n falco get pod "$release-aggregator-1" -o 'jsonpath={.spec.containers[0].image}')
  replace_pods "$release-aggregator-1"
  expect falco_ctl cluster wait
  kubectl -n falco create job renewal --from "cronjob/$release-certificates"
  kubectl -n falco wait job/renewal --for condition=Complete --timeout 3m

  expect_failure 'failed to read Secret' kubectl -n falco exec "$release-aggregator-1" -- sh -c "$request"
  kubectl -n falco run injected --image "$image" --restart Never --command -- sh -c "$request; sleep 5"
  kubectl create namespace impostor
  kubectl -n impostor create serviceaccount "$release-certificates"
  kubectl -n falco create job renewal --from "cronjob/$release-certificates" --dry-run=client -o json |
    jq '.metadata = {name: "renewal"}' | kubectl -n impostor create -f -
  expect alerts_are 'Contact K8S API Server From Container' \
    'falco/aggregator exec' 'falco/injected workload' 'impostor/certificates workload'
  kubectl delete namespace impostor --wait=false
}

test_probes() {
  step 'tell a probe from a debug container, as a new installation does'
  local read_file='echo >/etc/shadow; cat /etc/shadow'
  kubectl -n falco create -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: probed}, spec: {terminationGracePeriodSeconds: 1, containers: [
  {name: probed, image: "$(agent_image)", command: [sh, -c, sleep 3600],
   readinessProbe: {exec: {command: [sh, -c, "$read_file"]}, initialDelaySeconds: 5}}]}}
END
  kubectl -n falco wait pod/probed --for condition=Ready --timeout 3m
  kubectl -n falco debug probed --image "$(agent_image)" --container debugger --profile general -- \
    sh -c "$read_file; sleep 5"
  expect alerts_are '*ensitive file*' 'falco/probed workload' 'falco/debugger exec'
}

falco_ctl() { kubectl -n falco exec "$release-aggregator-1" -- tiercelctl "$@"; }
falco_ctl_prints() { { falco_ctl "${@:2}" || true; } | grep -F "$1"; }

test_falco() {
  [ -d "$falco_rules" ] && [ -d "$charts" ] || {
    skip "Falco's rules and charts are missing; run 'make compat-data'"
    return
  }

  # Use a local copy: the arguments added by `push_rules` would keep other tests' agents from
  # starting.
  local install_arguments=("${install_arguments[@]}") namespace=falco release=falco
  push_rules
  assemble_falco_chart
  test_guide
  test_upgrade_from_falco

  release=security
  test_later_upgrades
  test_own_api_requests
  test_probes
  helm uninstall "$release" -n falco
  kubectl delete namespace falco --wait=false
}
