# The lab topology, and helpers that commands and scenarios use to interact with a running lab.

scripts=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repository=$(cd "$scripts/../.." && pwd)
readonly scripts repository
source "$repository/dev/shell.sh"

lab=$(realpath -m "${TIERCEL_LAB_DIR:-$repository/.lab}")
bin=$(realpath -m "${TIERCEL_BIN_DIR:-$repository/target/debug}")
readonly lab bin

readonly hosts=(web-1 db-1 app-1)
declare -rA host_addresses=(['web-1']=10.77.0.11 ['db-1']=10.77.0.12 ['app-1']=10.77.0.13)

# These addresses belong to the gateway's network namespace, not to any host.
readonly gateway=10.77.0.1 download_server=203.0.113.80
declare -rA clients=([A]=192.0.2.10 [B]=192.0.2.20 [C]=198.51.100.30 [D]=198.51.100.40)

# The members share the gateway's addresses, so each one's ports are ten above the previous one's.
member_port() { echo $(($2 + 10 * ($1 - 1))); } # member_port ID DEFAULT_PORT
api_port=$(member_port "${TIERCEL_LAB_API_MEMBER:-1}" 2802)
readonly api_port

say() { printf '%s\n' "$*" >&2; }
fail() {
  say "lab: $*"
  exit 1
}
expect() { wait_until 60 "$@" || fail "timed out waiting for: $*; see $lab/log"; }

test_hosts() { "$repository/dev/hosts/hosts.sh" "$lab" "$@"; }

outside() { # outside COMMAND...
  test_hosts gateway env PATH="$bin:$PATH" \
    TIERCEL_SERVER="https://localhost:$api_port" TIERCEL_CA="$lab/certs/ca.pem" \
    TIERCEL_CERT="$lab/certs/client-admin.pem" TIERCEL_KEY="$lab/certs/client-admin.key" "$@"
}

# Prints the path to a host's root directory. Accesses through this path come from outside the
# host, so its agent doesn't see them.
host_root() { echo "/proc/$(test_hosts pid "$1")/root"; } # host_root HOST

on() { test_hosts run "$@"; } # on HOST COMMAND...

login() { # login CLIENT USER@HOST [COMMAND]
  local source=${clients[$1]:?is not a client} user=${2%@*} host=${2#*@}
  test_hosts login -b "$source" "$user@${host_addresses[$host]:?is not a host}" "${@:3}"
}

# Runs a command as a cron job and waits for it to finish. To avoid waiting for the next minute,
# this installs an @reboot job and fakes a reboot.
cron() { # cron HOST USER COMMAND
  local root
  root=$(host_root "$1")
  echo "@reboot $2 $3" >"$root/etc/cron.d/now"
  rm -f "$root/run/crond.reboot"
  on "$1" systemctl restart cron.service

  expect is_cron_done "$1"
  rm "$root/etc/cron.d/now"
}

# Succeeds once cron has started its jobs and gone to sleep, and all the jobs have exited.
is_cron_done() { # is_cron_done HOST
  local daemon
  daemon=$(on "$1" systemctl show --value --property=MainPID cron.service)
  [ -e "$(host_root "$1")/run/crond.reboot" ] &&
    grep -q nanosleep "$(host_root "$1")/proc/$daemon/wchan" &&
    ! on "$1" pgrep --parent "$daemon" --runstates R,S,D
}

api() { # api PATH [CURL_OPTION...]
  outside curl --silent --show-error --fail-with-body --cacert "$lab/certs/ca.pem" \
    --cert "$lab/certs/client-admin.pem" --key "$lab/certs/client-admin.key" \
    "${@:2}" "https://localhost:$api_port$1"
}

alerts() {
  api '/api/v1/alerts/export?format=ndjson' | jq --compact-output --slurp 'sort_by(.time)[]'
}

# Fetches a path from an agent's status server.
agent_status() { # agent_status HOST PATH
  nsenter --target "$(test_hosts pid "$1")" --net \
    curl --silent --fail --noproxy '*' "http://127.0.0.1:8765$2"
}

has_empty_spool() { # has_empty_spool HOST
  agent_status "$1" /metrics |
    awk '/^tiercel_agent_spool_alerts_pending/ { seen = 1; sum += $2 } END { exit !seen || sum }'
}

settle() {
  local host
  # Give the agents a moment to evaluate the latest events.
  sleep 1
  for host in "${hosts[@]}"; do expect has_empty_spool "$host"; done
}

# Prints commands that grant a user root access. Both the administrator and an attacker run them, so
# only the origin distinguishes the two.
add_admin_commands() { # add_admin_commands NAME
  cat <<COMMANDS
echo 'ssh-ed25519 not-a-key $1' | sudo tee -a /root/.ssh/authorized_keys
echo '$1 ALL=(ALL) NOPASSWD: ALL' | sudo tee /etc/sudoers.d/$1
sudo grep -c '' /etc/shadow
COMMANDS
}
