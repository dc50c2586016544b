# A CI runner that pipes each job's script into a throwaway container with a generated name.

prepare() {
  add_image build <<<$'#!/bin/sh\nexec "$@"'
  curl -fsS -T /usr/bin/busybox "$mirror/busybox"
  cat >/srv/job.sh <<END
set -e
apt-get -qq update
apt-get -qq install hello >/dev/null 2>&1
hello
curl -fsSL -o /usr/local/bin/busybox $mirror/busybox
chmod +x /usr/local/bin/busybox
busybox sha256sum /usr/bin/hello
mkdir -p /builds/shop && cd /builds/shop
echo 'int main(void) { return 0; }' >test.c
make test
./test
echo 'Job succeeded'
END
  add_job runner 'name=runner-$(openssl rand -hex 4)-project-7-concurrent-0-build
    run-container --interactive --name="$name" build bash </srv/job.sh | grep "Job succeeded"'
}

work() { run_job runner; }
