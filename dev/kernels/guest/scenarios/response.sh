# Tests response actions with the Helm chart's privileges: isolates a container, and pauses and
# kills a login. Then tests a runaway policy that kills on every exec, which is only safe in a
# dedicated VM.

capabilities+=(kill)
mount_host_directories

cat >/guest/rules.yaml <<'END'
- {rule: Isolate, desc: d, condition: evt.type = execve and proc.args = isolate, output: o, priority: NOTICE}
- {rule: Pause, desc: d, condition: evt.type = execve and proc.args = pause, output: o, priority: NOTICE}
- {rule: Kill, desc: d, condition: evt.type = execve and proc.args = kill, output: o, priority: NOTICE}
END
configure() { # configure BUDGET POLICIES
  cat >/guest/agent.yaml <<END
rules: {builtin: false, files: [/guest/rules.yaml]}
outputs: {stdout: {enabled: true, format: json}}
response:
  {mode: enforce, targets: all, actions: [collect, isolate, pause, kill], duration: 40s,
   budget: {per_hour: $1}, policies: $2}
END
}

# The runaway policy kills new programs, so these helpers use only builtins unless a check fails.
has_record() { [[ $(<"$results.alerts") == *$1* ]]; } # has_record PATTERN

check_record() { # check_record PATTERN
  check "the agent records: $1" wait_until 90 has_record "$1"
  has_record "$1" || grep 'response:' "$results.log" | show
}

is_growing() { # is_growing FILE
  local before
  before=$(<"$1") && sleep_1s && sleep_1s && sleep_1s && [ "$(<"$1")" != "$before" ]
}

is_stalled() { sleep_1s && sleep_1s && ! is_growing "$1"; }
is_empty() { [[ $(<"$1/cgroup.events") == *'populated 0'* ]]; }

## Responding to a container and a login

# The peer runs in its own network namespace and writes incoming data to /received.
unshare --net busybox sleep 9999 &
peer=$!
wait_until 30 eval '[ "$(readlink /proc/$peer/ns/net)" != "$(readlink /proc/self/ns/net)" ]'
busybox ip link add near type veth || abort "the veth module is missing; delete target/kernels and retry"
busybox ip link set veth0 netns "$peer"
busybox ip address add 10.9.0.1/24 dev near
busybox ip link set near up
nsenter --target "$peer" --net sh -c 'busybox ip address add 10.9.0.2/24 dev veth0
  busybox ip link set veth0 up; busybox sleep 9999 | busybox nc -l -p 1 >/received' &

session=/sys/fs/cgroup/user.slice/session-1.scope
# Policies don't need runtime metadata for a rootless container.
rootless=/sys/fs/cgroup/user.slice/user-0.slice/user@0.service/docker-$(container_id a002).scope
mkdir -p "$session" "$rootless"
mkfifo /commands
touch /received /runs
exec {commands}<>/commands
in_login() { echo "$1" >&"$commands"; }

configure 100 '[{rule: Isolate, do: [isolate], target: container, dry_run: false},
  {rule: Pause, do: [pause], target: login, dry_run: false},
  {rule: Kill, do: [collect, kill], target: login, dry_run: false}]'
(exec_agent doctor --config /guest/agent.yaml) 2>&1 | grep response | show
start_agent

(
  echo 0 >"$session/cgroup.procs"
  echo 65534 >/proc/self/loginuid
  (while sleep_1s; do echo x >>/runs; done) &
  setsid --fork busybox sleep 9999
  while read -r command; do eval "$command"; done </commands
) &
(
  echo 0 >"$rootless/cgroup.procs"
  until exec 3<>/dev/tcp/10.9.0.2/1; do sleep_1s; done 2>/dev/null
  while sleep_1s; do echo x >&3; done
) &
check "the connection works" wait_until 60 is_growing /received

(echo 0 >"$rootless/cgroup.procs" && exec unshare --mount /bin/true isolate)
check_record 'isolated container'
check "the connection stalls" is_stalled /received
check "the login keeps running" is_growing /runs
check_record 'no longer isolated: the action expired'
check "the connection recovers" wait_until 90 is_growing /received

in_login '/bin/true pause'
# Without a journal, the agent can't be sure that it knows all of the login's processes.
check_record 'tried to pause the login*: for 40s;*the journal is disabled'
check "the login is paused" is_stalled /runs
responder=$(grep -l -x tiercel-respond /proc/[0-9]*/comm | cut -d / -f 3)
kill -STOP "$agent"
kill -KILL "$responder" "$agent"
wait "$agent" 2>/dev/null
check "the pause outlives the responder" is_stalled /runs
start_agent
check_record 'no longer paused: the responder was restarted'
check "the login resumes" is_growing /runs

in_login '/bin/true kill'
check_record 'tried to kill the login*processes ended;*the journal is disabled'
check "the login's cgroup is empty" wait_until 30 is_empty "$session"
check "the peer is still running" test -e "/proc/$peer"
stop_agent

## Runaway policy

rm -r /var/lib/tiercel/response
cat >/guest/rules.yaml <<'END'
- rule: Exec
  desc: Every exec, except the commands that this scenario uses to poll the agent.
  condition: evt.type in (execve, execveat) and not proc.cmdline startswith "busybox wget"
  output: Exec %proc.cmdline
  priority: NOTICE
END
configure 4 '[{rule: Exec, do: [kill], dry_run: false}]'
container=$(container_id a001)
create_container "$container" "/system.slice/docker-$container.scope" echo started
cp /usr/bin/sleep /tmp/kubelet
start_agent

run_container "$container"
check "runc starts the container" test "$(<"/containers/$container/output")" = started
check_record 'refused to kill process*a container runtime'

for _ in 1 2; do
  /tmp/kubelet 60
  check "a copy of sleep named kubelet is killed" test $? = 137
done 2>/dev/null
/tmp/kubelet 5
check "the policy stops killing once the origin's quota is exhausted" test $? = 0
check_record 'Tiercel response budget exhausted'

stop_agent
start_agent
/tmp/kubelet 5
check "a restart does not refill the budget" test $? = 0
check_record 'would kill process*kubelet'
stop_agent
