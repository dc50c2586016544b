# Helpers shared by the development scripts.

step() { printf '\n== %s\n' "$*"; }

# Reports that part of a test was skipped. Fails in CI, like `tiercel_skip::skip`.
skip() { # skip REASON
  echo "SKIPPED: $1" >&2
  [ -z "${CI:-}" ] || exit 1
}

# Succeeds if this machine can grant CAP_SYS_RESOURCE to a container. Some sandboxes withhold it
# even from root, so containers that request it fail to start.
can_grant_sys_resource() { setpriv --dump | grep -q '^Capability bounding set:.*sys_resource'; }

# Retries a command until it succeeds. On timeout, makes one last attempt and shows its output.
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

# Converts a Markdown file's tagged code blocks to a script. A "```sh TAG" block is printed as is,
# and a "```yaml TAG NAME" block becomes a command that writes the file NAME. If TEXT is given, only
# blocks that contain it are included. Fails if no block matches.
extract_doc_blocks() { # extract_doc_blocks FILE TAG [TEXT]
  awk -v tag="$2" -v text="${3:-}" '
    /^```./ { is_tagged = $2 == tag; name = $3; block = ""; next }
    /^```/ && is_tagged && (text == "" || index(block, text)) {
      printf "%s", name ? "cat >" name " <<\\END_OF_FILE\n" block "END_OF_FILE\n" : block
      is_found = 1
    }
    /^```/ { is_tagged = 0 }
    { block = block $0 "\n" }
    END { exit !is_found }' "$1" || {
    echo "$1: no code block matches $2 ${3:-}" >&2
    return 1
  }
}

# Runs the matching code blocks in the current shell.
run_doc_blocks() { # run_doc_blocks FILE TAG [TEXT]
  local commands
  commands=$(extract_doc_blocks "$@")
  eval "$commands"
}

# expect_failure PATTERN COMMAND...: asserts that COMMAND fails with output matching PATTERN
expect_failure() {
  local output
  if output=$("${@:2}" 2>&1) || ! grep -qE "$1" <<<"$output"; then
    echo "${*:2}: expected a failure matching '$1', got: $output" >&2
    exit 1
  fi
}

# Asserts that an unprivileged user can change nothing under PATHS, a list of globs, and can read
# only per-machine settings and certificates. RUNNER runs a command as root on the host. Root lists
# the files, so that this also finds those in directories that can't be listed.
expect_private_files() { # expect_private_files PATHS RUNNER...
  local paths exposed
  paths=$("${@:2}" sh -c "find $1")
  exposed=$("${@:2}" setpriv --reuid 65534 --regid 65534 --clear-groups sh -c 'while read -r path; do
    [ ! -w "$path" ] || echo "writable: $path"
    [ -f "$path" ] && [ -r "$path" ] || continue
    case $path in
      /etc/tiercel/agent.yaml | /etc/tiercel/aggregator.yaml) ;;
      *.pem) grep -l "PRIVATE KEY" "$path" ;;
      *) echo "readable: $path" ;;
    esac
  done; true' <<<"$paths")
  if [ -n "$exposed" ]; then
    echo "${*:2}: files are exposed: $exposed" >&2
    exit 1
  fi
}
