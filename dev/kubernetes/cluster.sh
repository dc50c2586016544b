#!/usr/bin/env bash
# Runs a local single-node Kubernetes cluster in its own network namespace for `make test-cluster`.
#
#   cluster.sh start    start the cluster and print the path of an env file for clients to source
#   cluster.sh stop     stop the cluster and delete its data
#
# Set IPV6=1 to make the node, pods and Services IPv6-only.
set -euo pipefail

readonly state_dir=/tmp/tiercel-kubernetes network=tiercel-kubernetes
readonly audit_log=$state_dir/audit/audit.log
if [ -n "${IPV6:-}" ]; then
  readonly outside=fd00:213::1 node=fd00:213::2 link=(126 nodad) pod_cidr=fd00:214::/64 \
  service_cidr=fd00:96::/112 any=::
else
  readonly outside=10.213.0.1 node=10.213.0.2 link=(30) pod_cidr=10.214.0.0/24 \
  service_cidr=10.96.0.0/16 any=0.0.0.0
fi
root=$(realpath "$(dirname "$0")/../..")
tools=$(realpath "$root/.tools/cluster")
export PATH=$tools/bin:$PATH KUBECONFIG=$state_dir/admin.conf \
  CONTAINERD_ADDRESS=/run/k3s/containerd/containerd.sock

inside() { nsenter --net="/run/netns/$network" "$@"; }

spawn() { # spawn NAME COMMAND...: runs COMMAND in the background
  local name=$1
  shift
  (exec setsid nsenter --net="/run/netns/$network" "$@") >"$state_dir/$name.log" 2>&1 &
  echo $! >"$state_dir/$name.pid"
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

make_network() {
  ip netns add "$network"
  ip link add tk-outside type veth peer name eth0 netns "$network"
  ip addr add dev tk-outside "$outside/${link[0]}" "${link[@]:1}"
  ip link set tk-outside up
  inside ip addr add dev eth0 "$node/${link[0]}" "${link[@]:1}"
  inside ip link set eth0 up
  inside ip link set lo up
  inside ip route add default via "$outside"
  inside sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 \
    net.ipv4.conf.all.route_localnet=1
}

configure() {
  mkdir -p "$state_dir"/{audit,cni,manifests,pki,volumes} "$(dirname "$CONTAINERD_ADDRESS")"
  cat >"$state_dir/kubeadm.yaml" <<EOF
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: "$node"}
nodeRegistration: {name: node-1}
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
  cat >"$state_dir/cni/bridge.conflist" <<EOF
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "isGateway": true, "ipMasq": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "$pod_cidr"}]], "routes": [{"dst": "$any/0"}], "dataDir": "$state_dir/addresses"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
EOF
  cat >"$state_dir/containerd.toml" <<EOF
version = 2
root = "$state_dir/containerd"
state = "$state_dir/containerd-state"
[grpc]
# Use the k3s socket path, which agents detect automatically.
address = "$CONTAINERD_ADDRESS"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_tcp_service = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$state_dir/cni"
EOF
  cat >"$state_dir/kubelet.yaml" <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $state_dir/pki/ca.crt}}
cgroupDriver: cgroupfs
clusterDNS: ["$node"]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix://$CONTAINERD_ADDRESS
enforceNodeAllocatable: []
evictionHard: {nodefs.available: 1%, imagefs.available: 1%, nodefs.inodesFree: 1%}
failCgroupV1: false
failSwapOn: false
localStorageCapacityIsolation: false
podLogsDir: $state_dir/pod-logs
resolvConf: ""
staticPodPath: $state_dir/manifests
volumePluginDir: $state_dir/plugins
EOF
  cat >"$state_dir/Corefile" <<EOF
.:53 {
  bind $node
  kubernetes cluster.local {
    kubeconfig $state_dir/admin.conf
    ttl 1
  }
}
EOF
}

start_control_plane() {
  local pki=$state_dir/pki
  spawn etcd etcd --data-dir "$state_dir/etcd" --unsafe-no-fsync
  spawn apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$node" \
    --secure-port 6443 \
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
  spawn controller-manager kube-controller-manager --kubeconfig "$state_dir/controller-manager.conf" \
    --leader-elect=false \
    --use-service-account-credentials --root-ca-file "$pki/ca.crt" \
    --service-account-private-key-file "$pki/sa.key"
  spawn scheduler kube-scheduler --kubeconfig "$state_dir/scheduler.conf" --leader-elect=false
  spawn dns coredns -conf "$state_dir/Corefile"
}

# The kubelet and pods write to these directories and sysctls. Mount over them to protect the host.
readonly isolation_script='
  for directory in /var/lib /var/log /run/netns /run/falco; do mount --mkdir -t tmpfs tmpfs $directory; done
  for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max{keys,bytes}; do
    cp /proc/sys/$setting /var/lib/ && mount --bind /var/lib/${setting##*/} /proc/sys/$setting
  done
  mount --make-rshared /
  # Simulate a host user. The loop starts here because agents capture only containerd descendants.
  mkfifo '$state_dir'/read-shadow
  while read -r <'$state_dir'/read-shadow; do cat /etc/shadow >/dev/null; done &
  echo $! >'$state_dir'/user.pid
  exec "$@"'

# The test agents capture only containerd's descendants. Its shims daemonize, so containerd must be
# a subreaper to remain their ancestor. Otherwise a restarted agent would miss running pods.
subreaper_script='
import ctypes, os, sys
PR_SET_CHILD_SUBREAPER = 36
ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
os.execvp(sys.argv[1], sys.argv[1:])'

start_node() {
  spawn containerd unshare --mount bash -ec "$isolation_script" - \
    /usr/bin/python3 -c "$subreaper_script" containerd --config "$state_dir/containerd.toml"
  wait_until containerd ctr version
  build_pause_image
  spawn kubelet nsenter --mount --target "$(cat "$state_dir/containerd.pid")" \
    kubelet --config "$state_dir/kubelet.yaml" --kubeconfig "$state_dir/kubelet.conf" \
    --root-dir "$state_dir/kubelet" \
    --hostname-override node-1 --node-ip "$node"
  spawn proxy kube-proxy --kubeconfig "$state_dir/admin.conf" --hostname-override node-1 \
    --proxy-mode iptables --bind-address "$any" \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 \
    --conntrack-tcp-timeout-close-wait 0
  wait_until node kubectl wait --for condition=Ready node/node-1 --timeout 1s
}

# Builds the image for the pause container that every pod needs.
build_pause_image() {
  printf 'int pause(void);\nint main(void) { for (;;) pause(); }\n' |
    cc -static -x c -o "$state_dir/pause" -
  tar -C "$state_dir" -c pause |
    podman import -q --change 'ENTRYPOINT ["/pause"]' - localhost/pause:1 >/dev/null
  podman save -q localhost/pause:1 | ctr -n k8s.io images import - >/dev/null
}

# Creates a default storage class, as managed clusters have, backed by local directories.
make_storage() {
  local number
  kubectl create -f - >/dev/null <<EOF
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
  metadata: {name: directory, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}
EOF
  for number in {1..32}; do
    mkdir -p "$state_dir/volumes/$number"
    kubectl create -f - >/dev/null <<EOF
{apiVersion: v1, kind: PersistentVolume, metadata: {name: directory-$number}, spec: {storageClassName: directory, capacity: {storage: 10Gi},
  accessModes: [ReadWriteOnce], local: {path: $state_dir/volumes/$number}, nodeAffinity: {required: {nodeSelectorTerms: [
    {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]}]}}}}
EOF
  done
}

stop() {
  local file container containers
  [ ! -d "$state_dir" ] || {
    # Stop the kubelet first so it doesn't restart the containers.
    [ ! -e "$state_dir/kubelet.pid" ] || kill "$(cat "$state_dir/kubelet.pid")" || true
    containers=$(ctr -n k8s.io tasks list -q 2>/dev/null || true)
    for container in $containers; do
      ctr -n k8s.io tasks delete --force "$container" >/dev/null 2>&1 || true
    done
    for file in "$state_dir"/*.pid; do kill -KILL "$(cat "$file")" 2>/dev/null || true; done
    umount --lazy "$state_dir/volumes" 2>/dev/null || true
    rm -rf "$state_dir" "$CONTAINERD_ADDRESS"{,.ttrpc}
    find /sys/fs/cgroup/{,*/}kubepods -depth -type d -delete 2>/dev/null || true
  }
  # Delete the link explicitly, or any process left in the namespace would keep it alive.
  ip link delete tk-outside 2>/dev/null || true
  ip netns delete "$network" 2>/dev/null || true
}

case ${1:-} in
  start)
    stop
    [ ! -e "$CONTAINERD_ADDRESS" ] || {
      echo "this machine is already a k3s node; set KUBECONFIG" >&2
      exit 1
    }
    make_network
    configure
    start_control_plane
    # Use tmpfs, because `cluster doctor` would warn about a disk shared by all the members and
    # etcd.
    mount --mkdir -t tmpfs tmpfs "$state_dir/volumes"
    start_node
    make_storage
    printf 'export PATH=%q:$PATH KUBECONFIG=%q CONTAINERD_ADDRESS=%q CONTAINERD_PID=%q\n' \
      "$tools/bin" "$KUBECONFIG" "$CONTAINERD_ADDRESS" "$(cat "$state_dir/containerd.pid")" >"$state_dir/env"
    printf 'export AUDIT_LOG=%q\n' "$audit_log" >>"$state_dir/env"
    echo "$state_dir/env"
    ;;
  stop) stop ;;
  *) sed -n '2,7s/^# \?//p' "$0" >&2 && exit 2 ;;
esac
