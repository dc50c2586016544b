# A CI job in a pod with a generated name. There is no Kubernetes, so a Podman container gets the
# labels and annotations that a kubelet would give it, and is likewise kept after it exits.

prepare() {
  add_image node-build <<<$'#!/bin/sh\nexec "$@"'
  cat >/srv/pod.sh <<END
set -e
mkdir -p /workspace && cd /workspace
echo 'registry=$mirror' >~/.npmrc
mkdir node_modules
curl -fsSL $mirror/ms.tgz | tar -xz -C node_modules
node -e 'assert.equal(require("ms")("1s"), 1000)'
curl -fsSL -o /tmp/install-linter.sh $mirror/install-linter.sh
sh /tmp/install-linter.sh
linter node_modules/ms/package.json
END
  curl -fsS -T /usr/bin/file "$mirror/linter"
  curl -fsS -X PUT --data-binary @- "$mirror/install-linter.sh" <<END
curl -fsSL -o /tmp/linter $mirror/linter && install /tmp/linter /usr/local/bin/linter
END
  add_job kubelet 'pod=runner-build-$(tr -dc bcdfghjklmnpqrstvwxz2456789 </dev/urandom | head -c 5)
    for label in pod.name=$pod pod.namespace=ci container.name=build \
      pod.uid=$(cat /proc/sys/kernel/random/uuid); do
      set -- "$@" --label="io.kubernetes.$label" --annotation="io.kubernetes.$label"
    done
    run-container --rm=false "$@" --hostname="$pod" node-build sh -c "$(cat /srv/pod.sh)"'
}

work() { run_job kubelet; }
