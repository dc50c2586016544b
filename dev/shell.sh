# Functions for the scripts in this directory.

step() { printf '\n== %s\n' "$*"; }

# Reports a skipped part of a test. Fails in CI, like `tiercel_skip::skip`.
skip() { # skip REASON
  echo "SKIPPED: $1" >&2
  [ -z "${CI:-}" ] || exit 1
}

# Whether this machine can give CAP_SYS_RESOURCE to a container. Some sandboxes withhold it even from
# root, and a container that asks for it then does not start.
can_grant_sys_resource() { setpriv --dump | grep -q '^Capability bounding set:.*sys_resource'; }

# After the time limit, shows the output of a last attempt.
wait_until() { # wait_until SECONDS COMMAND...
  local deadline=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || {
      "$@" >&2
      return
    }
    sleep 0.1
  done
}

# Prints the code blocks that are marked for a test, as a script: the commands in "```sh MARK", and
# a command that writes the file in "```yaml MARK NAME". With TEXT, only the blocks that contain it.
# Fails if there is none.
documented() { # documented FILE MARK [TEXT]
  awk -v mark="$2" -v text="${3:-}" '
    /^```./ { is_marked = $2 == mark; name = $3; block = ""; next }
    /^```/ && is_marked && (text == "" || index(block, text)) {
      printf "%s", name ? "cat >" name " <<\\END_OF_FILE\n" block "END_OF_FILE\n" : block
      is_found = 1
    }
    /^```/ { is_marked = 0 }
    { block = block $0 "\n" }
    END { exit !is_found }' "$1" || {
    echo "$1 has no block for $2 ${3:-}" >&2
    return 1
  }
}

# Runs these blocks in this shell.
run_documented() { # run_documented FILE MARK [TEXT]
  local commands
  commands=$(documented "$@")
  eval "$commands"
}

# refused PATTERN COMMAND...: the command must fail, and for this reason
refused() {
  local output
  if output=$("${@:2}" 2>&1) || ! grep -qE "$1" <<<"$output"; then
    echo "${*:2}: expected a failure with '$1', found: $output" >&2
    exit 1
  fi
}
