#!/usr/bin/env bash
# Runs a local two-node Kubernetes cluster for `make test-cluster`.
#
#   cluster.sh start                 start the cluster and print the path of an env file to source
#   cluster.sh stop                  stop the cluster and delete its data
#   cluster.sh exec NAME COMMAND...  run a command on node-1 or node-2
#
# As in kind, each node has its own kubelet, containerd, kube-proxy and namespaces, and an agent sees
# only its node's processes. The nodes share this machine's /usr and /tmp, so they aren't a security
# boundary. The control plane has only a network namespace, which has no route to the internet.
#
# Set IPV6=1 to make the nodes, pods and Services IPv6-only.
set -euo pipefail

readonly prefix=tiercel-kubernetes nodes=(node-1 node-2)
readonly state_dir=/tmp/$prefix
readonly audit_log=$state_dir/audit.log
if [ -n "${IPV6:-}" ]; then
  readonly subnet=fd00:213:: link=(64 nodad) pod_cidr_format=fd00:214:%s::/64 \
  service_cidr=fd00:96::/112 any=:: iptables=ip6tables
else
  readonly subnet=10.213.0. link=(24) pod_cidr_format=10.214.%s.0/24 \
  service_cidr=10.96.0.0/16 any=0.0.0.0 iptables=iptables
fi
readonly outside=${subnet}1 control_plane=${subnet}2
root=$(realpath "$(dirname "$0")/../..")
tools=$(realpath "$root/.tools/cluster")
export PATH=$tools/bin:$PATH KUBECONFIG=$state_dir/admin.conf

node_address() { echo "${subnet}1${1#node-}"; }
pod_cidr() { printf "$pod_cidr_format" "${1#node-}"; }
in_network() { nsenter --net="/run/netns/$prefix-$1" "${@:2}"; }

on_node() { # on_node NODE COMMAND...
  nsenter --mount --pid --net --uts --target "$(pgrep --parent "$(<"$state_dir/$1.pid")")" "${@:2}"
}

spawn() { # spawn NETWORK NAME COMMAND...: runs COMMAND in the background
  (exec setsid nsenter --net="/run/netns/$prefix-$1" "${@:3}") </dev/null >"$state_dir/$2.log" 2>&1 &
  echo $! >"$state_dir/$2.pid"
}

wait_until() { # wait_until DESCRIPTION COMMAND...
  local description=$1 attempt
  shift
  for ((attempt = 0; attempt < 600; attempt++)); do
    "$@" >/dev/null 2>&1 && return 0
    sleep 0.5
  done
  echo "timed out waiting for $description; see the logs in $state_dir" >&2
  exit 1
}

add_network() { # add_network NAME
  ip netns add "$prefix-$1"
  in_network "$1" ip link set lo up
  in_network "$1" sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 \
    net.ipv4.conf.all.route_localnet=1
}

set_address() { # set_address DEVICE ADDRESS [RUNNER...]
  "${@:3}" ip addr add dev "$1" "$2/${link[0]}" "${link[@]:1}"
  "${@:3}" ip link set "$1" up
}

# Connects this machine and the nodes to a bridge in the control plane's network.
make_network() {
  local node peer
  add_network control
  in_network control ip link add switch type bridge
  set_address switch "$control_plane" in_network control

  ip link add tk-outside type veth peer name outside netns "$prefix-control"
  in_network control ip link set outside master switch up
  set_address tk-outside "$outside"

  for node in "${nodes[@]}"; do
    add_network "$node"
    in_network control ip link add "$node" type veth peer name eth0 netns "$prefix-$node"
    in_network control ip link set "$node" master switch up
    set_address eth0 "$(node_address "$node")" in_network "$node"
    in_network "$node" ip route add default via "$control_plane"
    # Otherwise, a pod on the other node would reply directly, from an unexpected address.
    in_network "$node" $iptables -t nat -A POSTROUTING -s "$control_plane" \
      -m conntrack --ctstate DNAT -j MASQUERADE
  done

  for node in "${nodes[@]}"; do
    for peer in control "${nodes[@]}"; do
      [ "$peer" = "$node" ] ||
        in_network "$peer" ip route add "$(pod_cidr "$node")" via "$(node_address "$node")"
    done
  done
  in_network control ip route add "$service_cidr" via "$(node_address node-1)"
}

configure_control_plane() {
  cat >"$state_dir/kubeadm.yaml" <<EOF
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: "$control_plane"}
nodeRegistration: {name: control-plane}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubelet --version | cut -d' ' -f2)
certificatesDir: $state_dir/pki
networking: {serviceSubnet: "$service_cidr"}
EOF
  kubeadm init phase certs all --config "$state_dir/kubeadm.yaml" >"$state_dir/kubeadm.log" 2>&1
  kubeadm init phase kubeconfig all --config "$state_dir/kubeadm.yaml" --kubeconfig-dir "$state_dir" \
    >>"$state_dir/kubeadm.log" 2>&1
  mv "$state_dir/super-admin.conf" "$state_dir/admin.conf"
  cat >"$state_dir/Corefile" <<EOF
.:53 {
  bind $control_plane
  kubernetes cluster.local {
    kubeconfig $state_dir/admin.conf
    ttl 1
  }
}
EOF
}

start_control_plane() {
  local pki=$state_dir/pki
  spawn control etcd etcd --data-dir "$state_dir/etcd" --unsafe-no-fsync
  spawn control apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 \
    --advertise-address "$control_plane" --secure-port 6443 \
    --audit-policy-file "$root/deploy/kubernetes/audit-policy.yaml" \
    --audit-log-path "$audit_log" --audit-log-maxsize 10000 \
    --allow-privileged --authorization-mode Node,RBAC --service-cluster-ip-range "$service_cidr" \
    --client-ca-file "$pki/ca.crt" --tls-cert-file "$pki/apiserver.crt" \
    --tls-private-key-file "$pki/apiserver.key" \
    --kubelet-client-certificate "$pki/apiserver-kubelet-client.crt" \
    --kubelet-client-key "$pki/apiserver-kubelet-client.key" \
    --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file "$pki/sa.pub" \
    --service-account-signing-key-file "$pki/sa.key"
  wait_until "API server" kubectl get --raw /readyz
  # The API server reads pod logs using a client certificate in this group.
  kubectl create clusterrolebinding api-server --clusterrole cluster-admin \
    --group kubeadm:cluster-admins >/dev/null
  spawn control controller-manager kube-controller-manager \
    --kubeconfig "$state_dir/controller-manager.conf" --leader-elect=false \
    --use-service-account-credentials --root-ca-file "$pki/ca.crt" \
    --service-account-private-key-file "$pki/sa.key"
  spawn control scheduler kube-scheduler --kubeconfig "$state_dir/scheduler.conf" --leader-elect=false
  spawn control dns coredns -conf "$state_dir/Corefile"
}

# Builds the image for the pause container that every pod needs.
build_pause_image() {
  printf 'int pause(void);\nint main(void) { for (;;) pause(); }\n' |
    cc -static -x c -o "$state_dir/pause" -
  tar -C "$state_dir" -c pause |
    podman import -q --change 'ENTRYPOINT ["/pause"]' - localhost/pause:1 >/dev/null
  podman save -q localhost/pause:1 >"$state_dir/pause.tar"
}

# Writes the files that node.sh mounts over this machine's.
configure_node() { # configure_node NODE
  local etc=$state_dir/$1/etc
  mkdir -p "$etc"/{cni/net.d,containerd/certs.d/127.0.0.1:5000,kubernetes} "$state_dir/$1"/{bin,manifests}
  cp "$tools"/bin/{kubelet,kube-proxy} "$state_dir/$1/bin"
  kubeadm kubeconfig user --client-name "system:node:$1" --org system:nodes \
    --config "$state_dir/kubeadm.yaml" >"$etc/kubernetes/kubelet.conf" 2>>"$state_dir/kubeadm.log"
  cat >"$etc/cni/net.d/00-bridge.conflist" <<EOF
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "$(pod_cidr "$1")"}]], "routes": [{"dst": "$any/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
EOF
  cat >"$etc/containerd/config.toml" <<EOF
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_tcp_service = true
registry = {config_path = "/etc/containerd/certs.d"}
cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/cni/net.d"}
EOF
  # The release test's registry runs in the control plane's network.
  echo "[host.\"http://${IPV6:+[}$control_plane${IPV6:+]}:5000\"]" \
    >"$etc/containerd/certs.d/127.0.0.1:5000/hosts.toml"
  cat >"$etc/kubernetes/kubelet.yaml" <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $state_dir/pki/ca.crt}}
cgroupDriver: cgroupfs
clusterDNS: ["$control_plane"]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
enforceNodeAllocatable: []
evictionHard: {nodefs.available: 1%, imagefs.available: 1%, nodefs.inodesFree: 1%}
# The images can't be pulled again.
imageGCHighThresholdPercent: 100
failCgroupV1: false
failSwapOn: false
localStorageCapacityIsolation: false
resolvConf: ""
staticPodPath: $state_dir/$1/manifests
volumePluginDir: /var/lib/kubelet-plugins
EOF
}

start_nodes() {
  local node
  build_pause_image
  for node in "${nodes[@]}"; do
    configure_node "$node"
    spawn "$node" "$node" env --ignore-environment --chdir / PATH=/usr/local/bin:/usr/bin:/usr/sbin \
      NODE="$node" ADDRESS="$(node_address "$node")" CGROUP="$prefix-$node" STATE_DIR="$state_dir" \
      unshare --pid --fork --kill-child --mount-proc --uts --ipc "$root/dev/kubernetes/node.sh" boot
  done
  wait_until nodes kubectl wait --for condition=Ready "${nodes[@]/#/node/}" --timeout 1s
}

# Prints a default storage class, as managed clusters have, backed by directories on the nodes.
storage_manifests() {
  local node number
  cat <<EOF
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
  metadata: {name: directory, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}
EOF
  for node in "${nodes[@]}"; do
    on_node "$node" mkdir /var/lib/volumes/{1..32}
    for number in {1..32}; do
      cat <<EOF
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: $node-$number}, spec: {storageClassName: directory, capacity: {storage: 10Gi},
  accessModes: [ReadWriteOnce], local: {path: /var/lib/volumes/$number}, nodeAffinity: {required: {nodeSelectorTerms: [
    {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]}]}}}}
EOF
    done
  done
}

# Fails until the nodes' processes have exited.
delete_cgroups() {
  local cgroup
  for cgroup in /sys/fs/cgroup/{,*/}"$prefix"-*; do
    [ ! -d "$cgroup" ] || find "$cgroup" -depth -type d -delete || return
  done
}

stop() {
  local file network
  # Killing a node's first process also kills its pods and releases its mounts.
  for file in "$state_dir"/*.pid; do [ ! -e "$file" ] || kill -KILL "$(<"$file")" 2>/dev/null || true; done
  wait_until "the nodes to stop" delete_cgroups
  rm -rf "$state_dir"
  # Delete the link explicitly, or any process left in the namespace would keep it alive.
  ip link delete tk-outside 2>/dev/null || true
  for network in control "${nodes[@]}"; do ip netns delete "$prefix-$network" 2>/dev/null || true; done
}

case ${1:-} in
  start)
    stop
    mkdir "$state_dir"
    make_network
    configure_control_plane
    start_control_plane
    start_nodes
    storage_manifests | kubectl create -f - >/dev/null
    printf 'export PATH=%q:$PATH KUBECONFIG=%q AUDIT_LOG=%q CLUSTER_NETWORK=%q\n' \
      "$tools/bin" "$KUBECONFIG" "$audit_log" "/run/netns/$prefix-control" >"$state_dir/env"
    echo "$state_dir/env"
    ;;
  stop) stop ;;
  exec) on_node "${@:2}" ;;
  *) sed -n '2,12s/^# \?//p' "$0" >&2 && exit 2 ;;
esac
