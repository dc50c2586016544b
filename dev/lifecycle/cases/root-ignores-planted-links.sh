#!/usr/bin/env bash
# The service user can't redirect root's commands with symlinks, hard links or named pipes.
source "$(dirname "$0")/../hosts.sh"

readonly certs=/etc/tiercel/certs data=/var/lib/tiercel/aggregator

as_service() { on 1 setpriv --reuid tiercel --regid tiercel --init-groups "$@"; }
renew() { on 1 timeout 30 tiercel-certs renew $certs/member.pem --dir $certs --ip 192.0.2.9; }
restore_certs() { on 1 sh -ec "rm -r $certs; cp -a $certs.saved $certs"; }

assert_untouched() {
  [ "$(on 1 sh -c 'stat --printf "%U %a " /etc/canary; cat /etc/canary')" = 'root 600 canary' ] ||
    fail 'the canary was changed'
}

create_cluster 1
on 1 sh -ec "umask 077; echo canary >/etc/canary; cp -a $certs $certs.saved"

step 'a backup is not written through a symlinked directory'
as_service ln -s /etc $data/backups
expect_failure 'symlink owned by user' on 1 tiercelctl cluster backup $data/backups/new
stop 1

step 'renewal rejects symlinks, hard links and named pipes'
for file in member.key member.pem ca.key; do
  as_service ln -sf /etc/canary $certs/$file
  expect_failure 'symlink owned by user' renew
  restore_certs
done
on 1 ln -f /etc/canary $certs/member.key
expect_failure 'hard link' renew
restore_certs
as_service sh -ec "rm $certs/ca.pem; mkfifo $certs/ca.pem"
expect_failure 'special file' renew
expect_failure 'special file' on 1 timeout 30 tiercelctl cluster status
restore_certs
assert_untouched

step 'renewal is not redirected by replacing its temporary files'
as_service timeout 3 sh -c "cd $certs; while :; do
  ln -sf /etc/canary member.pem.partial; ln -sf /etc/canary member.key.partial; done" 2>/dev/null &
attacker=$!
while kill -0 $attacker 2>/dev/null; do
  renew &>/dev/null || on 1 cp -a --remove-destination $certs.saved/member.{pem,key} $certs 2>/dev/null || true
done
assert_untouched
restore_certs

step 'a normal renewal leaves the key to the service user'
renew
[ "$(on 1 stat --format '%U %a' $certs/member.key)" = 'tiercel 600' ] || fail 'wrong owner or mode'

step 'aggregator commands give up root before opening data_dir'
as_service ln -sf /etc/canary $data/log.redb
expect_failure '[Pp]ermission denied' on 1 tiercel-aggregator recover --force-new-cluster
expect_failure '[Pp]ermission denied' on 1 timeout 30 tiercel-aggregator run
assert_untouched
step passed
