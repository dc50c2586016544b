# Builds the VM disk images. Sourced by test.sh.

cargo_output_dir() { # cargo_output_dir ARCH PROFILE
  local name=${2/#dev/debug}
  if [ "$1" = arm64 ]; then echo "target/aarch64-unknown-linux-gnu/$name"; else echo "target/$name"; fi
}

# Prints the cross-toolchain prefix for gcc and strip.
tool_prefix() { if [ "$1" = arm64 ]; then echo aarch64-linux-gnu-; fi; }

# Prints the agent's path, building the agent first unless a prebuilt binary was supplied.
find_or_build_agent() { # find_or_build_agent ARCH
  local directory=${TIERCEL_BIN_DIR:-} profile=${PROFILE:-measure}
  if [ "$1" = arm64 ]; then
    [ -z "$directory" ] || [ -n "${TIERCEL_ARM64_BIN_DIR:-}" ] ||
      fail "TIERCEL_BIN_DIR only covers amd64; set TIERCEL_ARM64_BIN_DIR or restrict KERNELS"
    directory=${TIERCEL_ARM64_BIN_DIR:-}
  fi

  if [ -z "$directory" ]; then
    [ "$1" = amd64 ] || dev/setup.sh cross >&2 || return
    dev/cross.sh "$1" cargo build --locked --profile "$profile" -p tiercel-agent >&2 || return
    directory=$(cargo_output_dir "$1" "$profile")
  fi
  echo "$directory/tiercel-agent"
}

# Prints the capabilities that the Helm chart grants the agent, in lowercase, one per line.
chart_capabilities() {
  sed -n '/^agent:/,/^[a-z]/p' "$chart_values" | sed -n '/^    capabilities:/,/^ \{0,4\}[a-z]/p' |
    sed -n 's/^ *add: \[\(.*\)\].*/\1/p' | grep -Eo '[A-Z_]+' | tr '[:upper:]' '[:lower:]' ||
    fail "$chart_values: agent.securityContext.capabilities.add must be a single-line list"
}

# Builds the Rust tests and copies them into the guest, along with their fixtures. The tests expect
# the same absolute paths as on the build machine.
install_rust_tests() { # install_rust_tests ARCH ROOT
  local arch=$1 root=$2 bin_dir file
  bin_dir=$(cargo_output_dir "$arch" dev)
  local install=(install -Ds --strip-program="$(tool_prefix "$arch")strip")

  dev/cross.sh "$arch" cargo build --locked -q --message-format=json-render-diagnostics \
    -p tiercel-agent -p tiercel-certs -p tiercel-tests --bins --test kernel --test daemon \
    --test attacks |
    jq -r 'select(.executable != null and .target.kind == ["test"]) | .executable' \
      >"$root/guest/test-programs"
  echo "${TIERCEL_KERNEL_TESTS:-}" >"$root/guest/test-names"

  while read -r file; do "${install[@]}" "$file" "$root$file"; done <"$root/guest/test-programs"
  "${install[@]}" -t "$root$PWD/$bin_dir" "$bin_dir/tiercel-certs" "$root/usr/bin/tiercel-agent"

  mkdir -p "$root$PWD/node-agent" "$root/compat"
  cp -r --parents detection/rules tests/support/shadow.tcap "$root$PWD"
  local falco_rules=${TIERCEL_COMPAT_DIR:-.compat-data}/rules
  [ ! -d "$falco_rules" ] || cp -r "$falco_rules" "$root/compat/"
}

# Selects the same packages as `make test`, so that nothing is compiled twice.
install_model_test() { # install_model_test ROOT
  local file
  file=$(cargo build --locked -q --message-format=json-render-diagnostics --workspace --test kernel |
    jq -r 'select(.target.name == "kernel") | .executable')
  install -s "$file" "$1/usr/bin/kernel-tests"
}

make_disk() { # make_disk small|redis|full ARCH DISK
  local size=$1 arch=$2 disk=$3 root=$3.root agent
  agent=$(find_or_build_agent "$arch")

  cp -a --link "$cache/root-$size-$arch" "$root"
  mkdir -p "$root"/{dev,proc,sys,run,tmp,host/etc,host/run,var/lib/tiercel}
  cp -r dev/kernels/guest "$root/"
  chart_capabilities >"$root/guest/capabilities"
  install -s --strip-program="$(tool_prefix "$arch")strip" "$agent" "$root/usr/bin/"

  if [[ $scenarios =~ smoke|preemption|hostile|lossless|conflict|cost ]]; then
    local program programs=(exclusive-program marked-opens map-lookups repeat resolver)
    [ "$arch" != amd64 ] || programs+=(close-remote-fd)
    for program in "${programs[@]}"; do
      "$(tool_prefix "$arch")gcc" -O2 -Wall -static -o "$root/usr/bin/$program" "dev/kernels/$program.c"
    done
  fi
  [ "$size" != full ] || install_rust_tests "$arch" "$root"
  [[ ! $scenarios =~ model || $arch != amd64 ]] || install_model_test "$root"

  mke2fs -q -t ext4 -O ^has_journal -d "$root" "$disk" 4G >/dev/null
  rm -r "$root"
}
