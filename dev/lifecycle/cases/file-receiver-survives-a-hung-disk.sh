#!/usr/bin/env bash
# Retries don't queue up behind a file receiver's hung write.
source "$(dirname "$0")/../hosts.sh"

readonly output=/var/log/tiercel/aggregator/alerts.jsonl

# Makes syncs of files under /var/log wait for as long as /var/log/stall exists on the host.
cc -shared -fPIC -o stall.so -x c - <<'C'
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
  struct stat target, stall;
  while (fstat(file, &target) == 0 && stat("/var/log/stall", &stall) == 0 &&
         target.st_dev == stall.st_dev)
    usleep(100000);
  return syscall(SYS_fdatasync, file);
}
C

has_failed_twice() { (($(grep -c 'failed to archive' 1.log) >= 2)); }

create_cluster 1
open_http_input
stop 1
start 1 "LD_PRELOAD=$tmp_dir/stall.so"
on 1 install -d -o tiercel "$(dirname "$output")"
expect on 1 tiercelctl receiver add disk file "path=$output" --archive
expect post_alert 1 before-hang
expect on 1 grep -q before-hang "$output"

on 1 touch /var/log/stall
post_alert 1 during-hang
wait_until 100 has_failed_twice

on 1 rm /var/log/stall
post_alert 1 after-hang
expect on 1 grep -q after-hang "$output"

# The result of the hung write was unknown, so one retry repeats it.
copies=$(on 1 grep -c during-hang "$output")
((copies <= 2)) || fail "the alert was written $copies times"
