#!/usr/bin/env bash
# A member whose disk hangs isn't ready, is reported, and never counts as up to date.
source "$(dirname "$0")/../hosts.sh"

# Makes syncs, and lookups under /var/lib, wait for as long as /var/lib/stall exists on the host.
cc -shared -fPIC -o stall.so -x c - <<'C'
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void stall(void) { while (access("/var/lib/stall", F_OK) == 0) usleep(100000); }
int fsync(int file) { stall(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { stall(); return syscall(SYS_fdatasync, file); }
int statx(int directory, const char *path, int flags, unsigned mask, void *result) {
  if (path && strncmp(path, "/var/lib/", 9) == 0) stall();
  return syscall(SYS_statx, directory, path, flags, mask, result);
}
C

is_not_ready() { prints 'error: 503' on 3 curl --silent --show-error --fail http://127.0.0.1:2801/readyz; }

create_cluster 2
open_http_input
create_host 3
add_member 3 1 "LD_PRELOAD=$tmp_dir/stall.so"
expect on 1 tiercelctl cluster transfer-leadership 1
on 1 tiercelctl cluster wait --timeout 1m

# A follower's disk hangs while the cluster is idle.
on 3 touch /var/lib/stall
sleep 1 # A write that is already in progress still completes.
prints 'member 3 is not up to date' on 1 tiercelctl cluster wait --timeout 5s
wait_until 15 is_not_ready
doctor_reports 'disk of member 3: failed'

post_alert 1 during-hang
expect prints during-hang on 1 tiercelctl alerts list
prints 'may be missing alerts' on 3 tiercelctl alerts list
prints 'too far behind' on 3 tiercelctl incidents list
doctor_reports 'no fault tolerance'
doctor_reports 'disk of member 3: failed' 3
expect prints 's behind' on 2 tiercelctl cluster status
prints 'unreachable or behind: 3' on 1 tiercelctl cluster remove 2
prints 'member 3 is not up to date' on 1 tiercelctl cluster transfer-leadership 3
expect prints 'disk of member 3: failed' on 1 tiercelctl alerts list --output json

on 3 rm /var/lib/stall
on 1 tiercelctl cluster wait --timeout 1m
prints during-hang on 3 tiercelctl alerts list

# The leader's disk hangs. It is replaced, and stops claiming to lead.
expect on 1 tiercelctl cluster transfer-leadership 3
on 3 touch /var/lib/stall
expect post_alert 1 after-failover
expect prints after-failover on 1 tiercelctl alerts list
wait_until 15 is_not_ready
expect doctor_reports 'no known leader'
prints 'may be missing alerts' on 3 tiercelctl alerts list
prints 'member 3 is not up to date' on 1 tiercelctl cluster wait --timeout 5s
