#!/usr/bin/env bash
# Tests `tiercel-aggregator init`, `join --server` and `tiercelctl receiver add` on three hosts without
# systemd. A host is a network namespace and a mount namespace, with its own /etc and /var/lib.
# dev/packages/test-tutorials.sh does the same with packages and systemd, but takes much longer.
set -euo pipefail
[ "${1:-}" = isolated ] || exec unshare --net --mount --pid --fork --kill-child --mount-proc "$0" isolated
root=$(realpath "$(dirname "$0")/../..")
source "$root/dev/shell.sh"

# Everything that the test writes is in this mount, which ends with it.
readonly scratch=/run/setup
programs=$(realpath "${TIERCEL_BIN_DIR:-$root/target/debug}")
mount -t tmpfs tmpfs /run
mount --mkdir --bind "$programs" "$scratch/bin"
cd "$scratch"
declare -A holders aggregators

fail() {
  echo "$*" >&2
  tail -n 20 ./*.log >&2
  exit 1
}
expect() { wait_until 60 "$@" || fail "no success within a minute: $*"; }

on() { # on NUMBER COMMAND...
  nsenter --target "${holders[$1]}" --net --mount env -i "PATH=$scratch/bin:/usr/sbin:/usr/bin:/bin" "${@:2}"
}

create_host() { # create_host NUMBER
  mkdir -p "$1"/{upper,work}
  unshare --net --mount sh -ec "
    mount -t overlay -o lowerdir=/etc,upperdir=$scratch/$1/upper,workdir=$scratch/$1/work overlay /etc
    mount -t tmpfs -o mode=755 tmpfs /var/lib
    rm -rf /etc/tiercel
    id tiercel >/dev/null 2>&1 || useradd --system --no-log-init tiercel
    touch $scratch/$1/ready
    exec sleep 900" &
  holders[$1]=$!
  expect test -e "$1/ready"

  ip link add "host$1" up master bridge type veth peer eth0 netns "${holders[$1]}"
  on "$1" sh -ec "ip link set lo up; ip link set eth0 up; ip address add 10.0.0.$1/24 dev eth0
    ip route add default via 10.0.0.254"
}

start() { # start NUMBER
  on "$1" setpriv --reuid tiercel --regid tiercel --init-groups \
    sh -c 'echo $$; exec tiercel-aggregator run' >"$1.out" 2>>"$1.log" &
  expect on "$1" tiercelctl cluster status
  aggregators[$1]=$(head -n 1 "$1.out")
}

stop() { # stop NUMBER
  kill "${aggregators[$1]}"
  expect test ! -e "/proc/${aggregators[$1]}"
}

manages_its_configuration() { on 1 tiercelctl config show --output json | grep '"from_files":false'; }
doctor_says() { { on 1 tiercelctl cluster doctor || true; } | grep -F "$1"; }
check_says() { on "$1" tiercel-aggregator check 2>&1 | grep -F "$2"; }     # check_says NUMBER TEXT
has_received() { grep -F "\"receiver\": \"$1\"" received | grep -F "$2"; } # has_received PATH TEXT
add_webhook() { echo "$2" | on "$1" tiercelctl receiver add "$3" webhook --secret url "${@:4}"; }

ip link add bridge up type bridge
ip address add 10.0.0.254/24 dev bridge
touch received
python3 "$root/dev/lab/server.py" received /dev/null 2>/dev/null &
for number in 1 2 3; do create_host $number; done

step 'a failed init leaves nothing behind, and a second init changes nothing'
on 1 timeout 300 python3 -c 'import os, socket, time
listener = socket.create_server(("", 5050)); print(os.getpid(), flush=True); time.sleep(300)' >listener &
expect test -s listener
refused 'failed to listen on .*5050' on 1 tiercel-aggregator init
kill "$(cat listener)"
on 1 sh -c 'umask 077; tiercel-aggregator init' >init.txt
refused 'set up already' on 1 tiercel-aggregator init
start 1
expect manages_its_configuration

step 'the link and the token of init work'
link=$(sed -n 's|^ *https://10.0.0.1:2802/login#link=||p' init.txt)
on 1 curl --silent --show-error --fail-with-body --cacert /etc/tiercel/certs/ca.pem --output /dev/null \
  --header 'Content-Type: application/json' --data "{\"link\": \"$link\", \"password\": \"$RANDOM correct horse\"}" \
  https://10.0.0.1:2802/api/v1/session/link
key=$(on 1 tiercelctl rules keygen "$scratch/rules.key")
on 2 sh -c "$(grep 'tiercel-agent join' init.txt) --rules-key $key"
on 2 grep -F "$key" /etc/tiercel/agent.yaml
on 2 tiercel-agent check
other_key=$(on 1 tiercelctl rules keygen "$scratch/other.key")
refused 'never changed' on 2 sh -c "$(grep 'tiercel-agent join' init.txt) --rules-key $other_key"

step 'a receiver gets a test alert, and a wrong secret can be replaced'
add_webhook 1 http://10.0.0.254/first-secret chat
has_received first-secret 'Test of the receiver chat'
refused 'exists' add_webhook 1 http://10.0.0.254/other chat
refused 'with --replace' add_webhook 1 http://10.0.0.254:9/ pager --priority critical
add_webhook 1 http://10.0.0.254/second-secret pager --replace

step 'an interrupted join leaves no key behind'
command=$(on 1 tiercelctl cluster add 10.0.0.3)
on 3 ip rule add dport 5051 prohibit
refused interrupted on 3 sh -c "${command/tiercel-aggregator/timeout 5 tiercel-aggregator}"
on 3 ip rule delete dport 5051 prohibit
on 3 test ! -e /etc/tiercel/certs/ca.key
on 1 tiercelctl cluster remove 10.0.0.3
refused 'unknown, used or expired' on 3 sh -c "$command"

step 'two members join, and each token works once'
for number in 2 3; do
  command=$(on 1 tiercelctl cluster add 10.0.0.$number)
  on $number sh -c "$command"
  start $number
  on $number tiercelctl cluster promote 10.0.0.$number --wait --timeout 1m
  [ $number = 3 ] || refused 'unknown, used or expired' on 3 sh -c "$command"
done
on 1 tiercelctl cluster audit | grep -F 'fetch keys of the cluster'

step 'the secrets reach each member, also one that was down, and are in no log or backup'
stop 3
add_webhook 2 http://10.0.0.254/third-secret desk
start 3
expect on 3 tiercelctl receiver test desk
for receiver in chat pager; do on 3 tiercelctl receiver test $receiver; done
on 1 tiercelctl cluster backup "$scratch/backup"
[ "$(stat --format %a backup)" = 600 ] || fail 'others can read the backup'
on 1 tiercelctl config show >config.yaml
! grep -e -secret backup config.yaml ./*.log || fail 'a secret has leaked'
expect on 1 tiercelctl cluster doctor

step 'no receiver is lost if several are added at the same time'
for number in 1 2 3; do
  wait_until 60 add_webhook $number http://10.0.0.254/ "parallel-$number" --no-test &
  additions+=($!)
done
for addition in "${additions[@]}"; do wait "$addition"; done
on 1 tiercelctl config show >config.yaml
[ "$(grep -c 'name: parallel-' config.yaml)" = 3 ] || fail 'a receiver is lost'

step 'a receiver is removed with its route, unless it is that of the top route'
on 1 tiercelctl receiver remove parallel-1
on 1 tiercelctl route list >routes
! grep parallel-1 routes || fail 'the route is still in use'
refused 'receiver.*log' on 1 tiercelctl receiver remove log

step 'a receiver without a route, and a secret that only root can read'
sed 's/^receivers:$/&\n  - {name: forgotten, stdout: {}}/' config.yaml | on 1 tiercelctl config apply -
expect doctor_says 'no route uses the receiver `forgotten`'
expect check_says 3 'no route uses the receiver `forgotten`'
stop 3
on 3 sh -c 'chown root /var/lib/tiercel/aggregator/secrets/*'
refused 'secrets/[0-9a-f]*: Permission denied' on 3 tiercel-aggregator check
on 3 sh -ec 'echo http://10.0.0.254/ >/etc/tiercel/secrets/url; chmod 600 /etc/tiercel/secrets/url
  echo "route: {receiver: a}
receivers: [{name: a, webhook: {url_file: /etc/tiercel/secrets/url}}]" >>/etc/tiercel/aggregator.yaml'
refused 'secrets/url: Permission denied' on 3 tiercel-aggregator check

step 'the first member founds no second cluster after the loss of its disk'
stop 1
on 1 sh -c 'rm -r /var/lib/tiercel/aggregator/*'
refused 'may not found one' on 1 timeout 30 tiercel-aggregator run
step passed
