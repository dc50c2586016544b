#!/usr/bin/env bash
# A Kubernetes cluster with one node on this machine, in a network namespace of its own,
# for `make test-cluster`:
#   cluster.sh start    start it and print the path of a file with the environment variables
#                       for its clients
#   cluster.sh stop     stop it and delete its data
# With IPV6=1, the node, the pods and the Services have only IPv6 addresses.
set -euo pipefail

readonly here=/tmp/tiercel-kubernetes network=tiercel-kubernetes
if [ -n "${IPV6:-}" ]; then
  readonly outside=fd00:213::1 node=fd00:213::2 link=(126 nodad) pods=fd00:214::/64 \
  services=fd00:96::/112 any=::
else
  readonly outside=10.213.0.1 node=10.213.0.2 link=(30) pods=10.214.0.0/24 \
  services=10.96.0.0/16 any=0.0.0.0
fi
tools=$(realpath "$(dirname "$0")/../../.tools/cluster")
export PATH=$tools/bin:$PATH KUBECONFIG=$here/admin.conf \
  CONTAINERD_ADDRESS=/run/k3s/containerd/containerd.sock

inside() { nsenter --net="/run/netns/$network" "$@"; }

run() { # run NAME COMMAND...: in the background
  local name=$1
  shift
  (exec setsid nsenter --net="/run/netns/$network" "$@") >"$here/$name.log" 2>&1 &
  echo $! >"$here/$name.pid"
}

wait_until() { # wait_until WHAT COMMAND...
  local what=$1 attempt
  shift
  for ((attempt = 0; attempt < 600; attempt++)); do
    "$@" >/dev/null 2>&1 && return 0
    sleep 0.5
  done
  echo "timeout: $what; see the logs in $here" >&2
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
  mkdir -p "$here"/{cni,pki,volumes} "$(dirname "$CONTAINERD_ADDRESS")"
  cat >"$here/kubeadm.yaml" <<EOF
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: "$node"}
nodeRegistration: {name: node-1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubelet --version | cut -d' ' -f2)
certificatesDir: $here/pki
networking: {serviceSubnet: "$services"}
EOF
  kubeadm init phase certs all --config "$here/kubeadm.yaml" >"$here/kubeadm.log" 2>&1
  kubeadm init phase kubeconfig all --config "$here/kubeadm.yaml" --kubeconfig-dir "$here" \
    >>"$here/kubeadm.log" 2>&1
  mv "$here/super-admin.conf" "$here/admin.conf"
  cat >"$here/cni/bridge.conflist" <<EOF
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "isGateway": true, "ipMasq": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "$pods"}]], "routes": [{"dst": "$any/0"}], "dataDir": "$here/addresses"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
EOF
  cat >"$here/containerd.toml" <<EOF
version = 2
root = "$here/containerd"
state = "$here/containerd-state"
[grpc]
# Agents find this one: it is the socket of k3s.
address = "$CONTAINERD_ADDRESS"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_tcp_service = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$here/cni"
EOF
  cat >"$here/kubelet.yaml" <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $here/pki/ca.crt}}
cgroupDriver: cgroupfs
clusterDNS: ["$node"]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix://$CONTAINERD_ADDRESS
enforceNodeAllocatable: []
evictionHard: {nodefs.available: 1%, imagefs.available: 1%, nodefs.inodesFree: 1%}
failCgroupV1: false
failSwapOn: false
localStorageCapacityIsolation: false
podLogsDir: $here/pod-logs
resolvConf: ""
volumePluginDir: $here/plugins
EOF
  cat >"$here/Corefile" <<EOF
.:53 {
  bind $node
  kubernetes cluster.local {
    kubeconfig $here/admin.conf
    ttl 1
  }
}
EOF
}

start_control_plane() {
  local pki=$here/pki
  run etcd etcd --data-dir "$here/etcd" --unsafe-no-fsync
  run apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$node" \
    --secure-port 6443 \
    --allow-privileged --authorization-mode Node,RBAC --service-cluster-ip-range "$services" \
    --client-ca-file "$pki/ca.crt" --tls-cert-file "$pki/apiserver.crt" \
    --tls-private-key-file "$pki/apiserver.key" \
    --kubelet-client-certificate "$pki/apiserver-kubelet-client.crt" \
    --kubelet-client-key "$pki/apiserver-kubelet-client.key" \
    --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file "$pki/sa.pub" \
    --service-account-signing-key-file "$pki/sa.key"
  wait_until "API server" kubectl get --raw /readyz
  # The API server reads logs with the certificate of this group.
  kubectl create clusterrolebinding api-server --clusterrole cluster-admin \
    --group kubeadm:cluster-admins >/dev/null
  run controller-manager kube-controller-manager --kubeconfig "$here/controller-manager.conf" \
    --leader-elect=false \
    --use-service-account-credentials --root-ca-file "$pki/ca.crt" \
    --service-account-private-key-file "$pki/sa.key"
  run scheduler kube-scheduler --kubeconfig "$here/scheduler.conf" --leader-elect=false
  run dns coredns -conf "$here/Corefile"
}

# The kubelet and the pods write to these directories and kernel settings. Those of this machine
# must not change.
readonly isolate='
  for directory in /var/lib /var/log /run/netns /run/falco; do mount --mkdir -t tmpfs tmpfs $directory; done
  for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max{keys,bytes}; do
    cp /proc/sys/$setting /var/lib/ && mount --bind /var/lib/${setting##*/} /proc/sys/$setting
  done
  mount --make-rshared /
  # Agents capture only descendants of containerd, so one of them stands for a user of the host.
  mkfifo '$here'/read-shadow
  while read -r <'$here'/read-shadow; do cat /etc/shadow >/dev/null; done &
  echo $! >'$here'/user.pid
  exec "$@"'

# The agents of the tests capture only the descendants of containerd. Its shims are daemons, so they remain
# its descendants only if it is a subreaper. Otherwise a restarted agent would not see the running pods.
as_subreaper='
import ctypes, os, sys
PR_SET_CHILD_SUBREAPER = 36
ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
os.execvp(sys.argv[1], sys.argv[1:])'

start_node() {
  run containerd unshare --mount bash -ec "$isolate" - /usr/bin/python3 -c "$as_subreaper" \
    containerd --config "$here/containerd.toml"
  wait_until containerd ctr version
  pause_image
  run kubelet nsenter --mount --target "$(cat "$here/containerd.pid")" \
    kubelet --config "$here/kubelet.yaml" --kubeconfig "$here/kubelet.conf" \
    --root-dir "$here/kubelet" \
    --hostname-override node-1 --node-ip "$node"
  run proxy kube-proxy --kubeconfig "$here/admin.conf" --hostname-override node-1 \
    --proxy-mode iptables --bind-address "$any" \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 \
    --conntrack-tcp-timeout-close-wait 0
  wait_until node kubectl wait --for condition=Ready node/node-1 --timeout 1s
}

# Every pod has a container that only waits.
pause_image() {
  printf 'int pause(void);\nint main(void) { for (;;) pause(); }\n' |
    cc -static -x c -o "$here/pause" -
  tar -C "$here" -c pause |
    podman import -q --change 'ENTRYPOINT ["/pause"]' - localhost/pause:1 >/dev/null
  podman save -q localhost/pause:1 | ctr -n k8s.io images import - >/dev/null
}

# Clusters of providers have a storage class. Here, volumes are directories.
make_storage() {
  local number
  kubectl create -f - >/dev/null <<EOF
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
  metadata: {name: directory, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}
EOF
  for number in {1..24}; do
    mkdir -p "$here/volumes/$number"
    kubectl create -f - >/dev/null <<EOF
{apiVersion: v1, kind: PersistentVolume, metadata: {name: directory-$number}, spec: {storageClassName: directory, capacity: {storage: 10Gi},
  accessModes: [ReadWriteOnce], local: {path: $here/volumes/$number}, nodeAffinity: {required: {nodeSelectorTerms: [
    {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]}]}}}}
EOF
  done
}

stop() {
  local file container containers
  [ ! -d "$here" ] || {
    # First the kubelet, which would start the containers again.
    [ ! -e "$here/kubelet.pid" ] || kill "$(cat "$here/kubelet.pid")" || true
    containers=$(ctr -n k8s.io tasks list -q 2>/dev/null || true)
    for container in $containers; do
      ctr -n k8s.io tasks delete --force "$container" >/dev/null 2>&1 || true
    done
    for file in "$here"/*.pid; do kill -KILL "$(cat "$file")" 2>/dev/null || true; done
    umount --lazy "$here/volumes" 2>/dev/null || true
    rm -rf "$here" "$CONTAINERD_ADDRESS"{,.ttrpc}
    find /sys/fs/cgroup/{,*/}kubepods -depth -type d -delete 2>/dev/null || true
  }
  # The link would last as long as any process in the namespace.
  ip link delete tk-outside 2>/dev/null || true
  ip netns delete "$network" 2>/dev/null || true
}

case ${1:-} in
  start)
    stop
    [ ! -e "$CONTAINERD_ADDRESS" ] || {
      echo "this machine is a node of k3s; set KUBECONFIG" >&2
      exit 1
    }
    make_network
    configure
    start_control_plane
    # Members that share a disk with each other and with etcd would make `cluster doctor` warn of that disk.
    mount --mkdir -t tmpfs tmpfs "$here/volumes"
    start_node
    make_storage
    printf 'export PATH=%q:$PATH KUBECONFIG=%q CONTAINERD_ADDRESS=%q CONTAINERD_PID=%q\n' \
      "$tools/bin" "$KUBECONFIG" "$CONTAINERD_ADDRESS" "$(cat "$here/containerd.pid")" >"$here/env"
    echo "$here/env"
    ;;
  stop) stop ;;
  *) sed -n '2,7s/^# \?//p' "$0" >&2 && exit 2 ;;
esac
