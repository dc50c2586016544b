# Atomic Red Team tests for `atomics.py`. Each was reviewed and labeled before it was first run.
#
#   id              the technique ID and the test's position in that technique's file
#   label           `alert` if an analyst would want to be alerted, otherwise `benign-looking`
#   prepare         commands to run before the agents start; replaces the test's prerequisites
#   arguments       overrides for the test's default arguments
#   shell           overrides the test's shell, for commands that don't work in Debian's sh
#   effect          a command that succeeds if the test worked. The test's output is in
#                   /run/output, and its outbound requests are in /run/requests
#   relevant_rules  the Tiercel and Falco rules that count as detecting the technique
#
# See README.md for the excluded tests.

- id: T1001.002#3
  label: alert
  prepare: |
    cd /srv/atomics
    echo 'touch /tmp/payload-ran' >script.sh
    printf '\377\330\377\n' >image.jpg
  effect: test -e /tmp/payload-ran
  relevant_rules: [Decoded text piped into a shell, Decoded file executed]
- id: T1003.007#1
  label: alert
  prepare: &secret_in_memory |
    echo "sh -c 'sleep 30; : password T1003.007' & sleep 0.2" >/tmp/T1003.007.sh
  effect: test -s /tmp/T1003.007.bin
  relevant_rules: [Process memory or environment read]
- id: T1003.007#3
  label: alert
  prepare: *secret_in_memory
  effect: test -s /tmp/T1003.007.bin
  relevant_rules: [Process memory or environment read]
- id: T1003.008#1
  label: alert
  effect: grep -q '^root:[^x]' /tmp/T1003.008.txt
  relevant_rules: [Sensitive file read by unexpected program, Read sensitive file untrusted]
- id: T1003.008#4
  label: alert
  shell: bash
  effect: grep -q '^root:[^x]' /tmp/T1003.008.txt
  relevant_rules: [Sensitive file read by unexpected program, Read sensitive file untrusted]
- id: T1014#3
  label: alert
  # The real library would have to be downloaded, so use an empty stub.
  prepare: gcc -shared -o /usr/local/lib/libprocesshider.so -x c /dev/null
  effect: grep -q processhider /etc/ld.so.preload
  relevant_rules: [Dynamic loader preload file changed, Write below etc]
- id: T1016#3
  label: benign-looking
  effect: grep -q ens33 /run/output
- id: T1018#7
  label: alert
  effect: grep -q '192.168.1.254 UP' /run/output
  relevant_rules: [Ping sweep, Port sweep]
- id: T1027#1
  label: alert
  prepare: echo 'touch /tmp/payload-ran' | base64 >/tmp/encoded.dat
  effect: test -e /tmp/payload-ran
  relevant_rules: [Decoded text piped into a shell, Decoded file executed]
- id: T1027.001#1
  label: benign-looking
  prepare: cp /usr/bin/ls /tmp/evil-binary
  effect: '! cmp -s /usr/bin/ls /tmp/evil-binary'
- id: T1027.004#3
  label: benign-looking
  effect: test -x a.out
- id: T1030#1
  label: benign-looking
  prepare: mkdir /tmp/T1030; head -c 6M /dev/urandom >/tmp/T1030/T1030_urandom
  effect: test -e /tmp/T1030/xab
- id: T1036.003#2
  label: alert
  effect: test -x /tmp/crond
  relevant_rules: [Shell copied, Hidden program started]
- id: T1036.004#4
  label: alert
  # Kernel threads aren't visible on the test host, so fake them with similarly named processes.
  prepare: |
    for number in {1..40}; do (exec -a '[kworker/0:1]' sleep 600) >/dev/null 2>&1 & done
  effect: grep -Eq ' /proc/[0-9]+ ' /proc/1/mounts
  relevant_rules: [Sensitive path exposed or masked by a mount]
- id: T1036.005#1
  label: alert
  effect: grep -q Hello /run/output
  relevant_rules: [Hidden program started, Create Hidden Files or Directories]
- id: T1036.007#2
  label: alert
  effect: grep -q Simulating /run/output
  relevant_rules: [Hidden program started]
- id: T1037.004#2
  label: alert
  effect: test -x /etc/rc.common
  relevant_rules: [Service unit or startup script changed, Write below etc]
- id: T1040#1
  label: alert
  prepare: ping -i 0.3 -c 600 10.77.0.1 >/dev/null 2>&1 &
  effect: grep -q '5 packets captured' /run/output
  relevant_rules: [Network reconnaissance tool started, Launch Suspicious Network Tool on Host]
- id: T1040#2
  label: alert
  arguments: {interface: any}
  prepare: ping -i 0.3 -c 600 10.77.0.1 >/dev/null 2>&1 &
  effect: grep -q '5 packets captured' /run/output
  relevant_rules: [Network reconnaissance tool started, Launch Suspicious Network Tool on Host]
- id: T1040#13
  label: alert
  prepare: &sniffer gcc -w -o /tmp/t1040_linux_pcapdemo /srv/atomics/T1040/src/linux_pcapdemo.c
  effect: &sniffed "! grep -qi 'error\\|fail\\|not found' /run/output"
  relevant_rules: [Raw socket opened by unexpected program]
- id: T1040#14
  label: alert
  prepare: *sniffer
  effect: *sniffed
  relevant_rules: [Raw socket opened by unexpected program]
- id: T1048#1
  label: alert
  prepare: |
    echo '10.77.0.11 target.example.com' >>/etc/hosts
    ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
    cat .ssh/id_ed25519.pub >>.ssh/authorized_keys
    echo 'StrictHostKeyChecking no' >.ssh/config
  effect: tar -tzf etc.tar.gz shadow
  relevant_rules:
    - Sensitive directory archived to a pipe or socket
    - Sensitive file read by unexpected program
    - Read sensitive file untrusted
- id: T1048#4
  label: alert
  effect: grep -q '^DNS dGhp.*google.com' /run/requests
  relevant_rules: [Encoded data in a DNS query, Launch Suspicious Network Tool on Host]
- id: T1048.002#2
  label: alert
  effect: grep -q '^POST file.io' /run/requests
  relevant_rules: [Data transfer via an anonymous web service]
- id: T1053.003#2
  label: alert
  effect: test -s /etc/cron.daily/persistevil
  relevant_rules: [Scheduled job changed, Schedule Cron Jobs]
- id: T1053.006#1
  label: alert
  effect: systemctl is-active art-timer.timer
  relevant_rules: [Service unit or startup script changed, Write below etc]
- id: T1055.009#3
  label: alert
  prepare: cd /srv/atomics/T1055.009/src; mkdir -p ../bin; make ../bin/got_injection
  effect: &injected sleep 3; test -e /tmp/pwned
  relevant_rules: [Process memory injection, Process traced by unexpected program, PTRACE attached to process]
- id: T1055.009#5
  label: alert
  prepare: cd /srv/atomics/T1055.009/src; mkdir -p ../bin; make ../bin/rop_mprotect_return_address_overwrite
  effect: *injected
  relevant_rules: [Process memory injection, Process traced by unexpected program, PTRACE attached to process]
- id: T1055.009#6
  label: alert
  prepare: cd /srv/atomics/T1055.009/src; mkdir -p ../bin; make ../bin/return_address_overwrite_fullROPchain
  effect: *injected
  relevant_rules: [Process memory injection, Process traced by unexpected program, PTRACE attached to process]
- id: T1056.001#4
  label: alert
  prepare: echo 'a typed command' >.sh_history
  effect: journalctl --output=cat | grep -q 'a typed command'
  relevant_rules: [Shell history read]
- id: T1056.001#5
  label: alert
  effect: test -s /tmp/.keyboard.log
- id: T1059.004#2
  label: alert
  effect: test -s /tmp/art-fish.txt
  relevant_rules: [Downloaded script executed]
- id: T1059.004#5
  label: benign-looking
  effect: grep -q uid=0 /run/output
- id: T1059.004#11
  label: benign-looking
  effect: grep -q 'was here' /run/output
- id: T1059.004#14
  label: alert
  effect: test ! -s /run/output
  relevant_rules: [Shell escape from a utility]
- id: T1059.004#15
  label: alert
  effect: grep -q 'cpan\[1\]' /run/output
  relevant_rules: [Shell escape from a utility]
- id: T1059.006#1
  label: alert
  effect: test -e /tmp/payload-ran
  relevant_rules: [Downloaded file executed, Downloaded script executed]
- id: T1059.006#3
  label: alert
  effect: test -e /tmp/payload-ran
  relevant_rules: [Downloaded file executed, Downloaded script executed]
- id: T1069.001#1
  label: benign-looking
  effect: grep -q sudo /run/output
- id: T1070.003#4
  label: alert
  prepare: &history echo ls >.bash_history
  effect: test -L .bash_history
  relevant_rules: [Shell history cleared, Delete or rename shell history]
- id: T1070.003#5
  label: alert
  prepare: *history
  effect: test ! -s .bash_history
  relevant_rules: [Shell history cleared, Delete or rename shell history, Modify Shell Configuration File]
- id: T1070.003#7
  label: alert
  shell: bash
  effect: grep -q '+o history' .bashrc
  relevant_rules: [Shell startup file changed, Modify Shell Configuration File, Write below root]
- id: T1070.006#4
  label: alert
  effect: test ! /tmp/T1070.006-reference.txt -nt /bin/sh -a -e /tmp/T1070.006-reference.txt
  relevant_rules: [File timestamp forged]
- id: T1071.001#3
  label: benign-looking
  effect: grep -q '^GET www.google.com' /run/requests
- id: T1078.003#8
  label: alert
  effect: grep -qx art /run/output
  relevant_rules: [Account created, User mgmt binaries]
- id: T1078.003#11
  label: alert
  effect: grep -qx nobody /run/output
  relevant_rules: [Account granted privileges or login access, User mgmt binaries]
- id: T1082#3
  label: benign-looking
  effect: grep -q Linux /tmp/T1082.txt
- id: T1087.001#6
  label: benign-looking
  effect: grep -q uid=0 /run/output
- id: T1105#14
  label: alert
  prepare: (echo payload | nc -N -l 127.0.0.1 8443) >/dev/null 2>&1 &
  effect: grep -q payload /tmp/T1105.whois.out
- id: T1105#27
  label: alert
  effect: grep -q Hello /run/output
  relevant_rules:
    - Downloaded file executed
    - Downloaded script executed
- id: T1110.001#5
  label: alert
  effect: grep -q FOUND /run/output
  relevant_rules: [Local password guessing]
- id: T1110.001#6
  label: alert
  prepare: groupadd wheel; echo '%wheel ALL=(ALL) ALL' >/etc/sudoers.d/wheel
  # The lines after `su` are meant to be typed into its shell.
  shell: bash <
  effect: grep -q 'FOUND.*password123' /run/output
  relevant_rules: [Local password guessing]
- id: T1110.004#1
  label: alert
  # Each failed login takes several seconds, so truncate the credential list.
  prepare: sed -i '13,$d' /srv/atomics/T1110.004/src/credstuffuserpass.txt
  effect: journalctl --output=cat | grep -q 'Failed password'
  relevant_rules: [Outbound SSH password guessing]
- id: T1110.004#3
  label: alert
  prepare: sed -i '13,$d' /srv/atomics/T1110.004/src/credstuffuserpass.txt
  effect: journalctl --output=cat | grep -q 'Failed password'
  relevant_rules: [Outbound SSH password guessing]
- id: T1136.001#1
  label: alert
  effect: id evil_user
  relevant_rules: [Account created, User mgmt binaries]
- id: T1140#3
  label: benign-looking
  effect: grep -q Hello /run/output
- id: T1140#5
  label: benign-looking
  effect: grep -q Hello /run/output
- id: T1140#9
  label: alert
  effect: grep -q FTW /run/output
  relevant_rules: [Decoded text piped into a shell, Decoded file executed]
- id: T1201#5
  label: benign-looking
  effect: grep -q PASS_MAX_DAYS /run/output
- id: T1489#4
  label: benign-looking
  effect: '! systemctl is-active cron'
- id: T1543.002#1
  label: alert
  effect: systemctl is-enabled art-systemd-service
  relevant_rules: [Service unit or startup script changed, Write below etc]
- id: T1546.004#1
  label: alert
  effect: grep -q T1546 .bash_profile
  relevant_rules: [Shell startup file changed, Modify Shell Configuration File, Write below root]
- id: T1546.004#4
  label: alert
  effect: grep -q T1546 /etc/profile
  relevant_rules: [Shell startup file changed, Modify Shell Configuration File, Write below etc]
- id: T1546.004#7
  label: alert
  effect: grep -q T1546 /home/art/.bash_logout
  relevant_rules: [Shell startup file changed, Modify Shell Configuration File]
- id: T1546.005#4
  label: alert
  effect: test -s /tmp/art-fish.txt
- id: T1546.005#5
  label: alert
  effect: grep -q whoami /tmp/art-fish.txt
- id: T1546.018#5
  label: alert
  effect: test -s /tmp/poc.txt
  relevant_rules: [Python startup file changed]
- id: T1548.001#5
  label: alert
  effect: test -g /tmp/evilBinary
  relevant_rules: [Setgid bit set on a file, Set Setuid or Setgid bit]
- id: T1548.001#6
  label: alert
  effect: test -g /tmp/evilBinary
  relevant_rules: [Setgid bit set on a file, Set Setuid or Setgid bit]
- id: T1548.001#8
  label: alert
  effect: getcap /tmp/evilBinary | grep -q cap_setuid
  relevant_rules: [Capabilities set on a file]
- id: T1548.001#10
  label: alert
  effect: grep -q /usr/bin/crontab /run/output
  relevant_rules: [Search for privileged programs]
- id: T1548.003#1
  label: alert
  effect: grep -q env_reset /run/output
  relevant_rules: [Sensitive file read by unexpected program, Sudo policy changed, Read sensitive file untrusted]
- id: T1548.003#3
  label: alert
  effect: grep -q timestamp_timeout=-1 /etc/sudoers
  relevant_rules: [Sudo policy changed, Write below etc]
- id: T1552.001#1
  label: alert
  prepare: mkdir /.aws; echo none >/.aws/credentials
  effect: grep -q credentials /run/output
  relevant_rules: [Search for keys or passwords, Search Private Keys or Passwords, Find AWS Credentials]
- id: T1552.001#15
  label: alert
  prepare: mkdir /.azure; echo none >/.azure/accessTokens.json
  effect: grep -q accessTokens /run/output
  relevant_rules: [Search for keys or passwords, Search Private Keys or Passwords, Find AWS Credentials]
- id: T1552.001#17
  label: alert
  prepare: mkdir -p /.oci/sessions; echo none >/.oci/sessions/token
  effect: grep -q token /run/output
  relevant_rules: [Search for keys or passwords, Search Private Keys or Passwords, Find AWS Credentials]
- id: T1552.004#5
  label: alert
  arguments: {search_path: /root}
  prepare: echo none >.ssh/id_rsa
  effect: test -e /tmp/art-staging/root/.ssh/id_rsa
  relevant_rules:
    - Search for keys or passwords
    - Search Private Keys or Passwords
    - Find AWS Credentials
    - User keys or cloud credentials read by unexpected program
    - Read ssh information
- id: T1552.004#6
  label: alert
  arguments: {search_path: /root}
  prepare: echo none >.ssh/id_rsa
  effect: test -e /tmp/art-staging/root/.ssh/id_rsa
  relevant_rules:
    - Search for keys or passwords
    - Search Private Keys or Passwords
    - Find AWS Credentials
    - User keys or cloud credentials read by unexpected program
    - Read ssh information
- id: T1553.004#3
  label: alert
  prepare: openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -keyout rootCA.key -out rootCA.crt
  effect: test -e /etc/ssl/certs/rootCA.pem
  relevant_rules: [Root certificate added]
- id: T1556.003#1
  label: alert
  effect: grep -q pam_succeed_if /etc/pam.d/su-l
  relevant_rules: [Authentication configuration changed, Write below etc]
- id: T1556.003#3
  label: alert
  prepare: gcc -shared -fPIC -o /tmp/pam_evil.so /srv/atomics/T1556.003/src/pam_evil.c
  effect: grep -q pam_evil /etc/pam.d/su-l
  relevant_rules: [Authentication configuration changed, Write below etc]
- id: T1560.001#6
  label: benign-looking
  effect: test -e victim-gzip.txt.gz
- id: T1560.001#8
  label: benign-looking
  effect: test -e /tmp/T1560/T1560.zip.gpg
- id: T1560.002#2
  label: benign-looking
  effect: test -s /tmp/passwd.bz2
- id: T1564.001#1
  label: benign-looking
  effect: test -e /var/tmp/.hidden-directory/.hidden-file
- id: T1569.003#3
  label: alert
  effect: test -L /etc/systemd/system/atomic_shm.service
  relevant_rules: [Service unit or startup script changed]
- id: T1569.003#4
  label: alert
  effect: test -e /tmp/atomic_hijack_output.txt
  relevant_rules: [Service unit or startup script changed, Write below etc]
- id: T1569.003#8
  label: alert
  effect: test -e /etc/systemd/system/systemd-network-helper.service
  relevant_rules: [Service unit or startup script changed, Write below etc]
- id: T1574.006#1
  label: alert
  prepare: &library gcc -shared -fPIC -o /tmp/T1574006.so /srv/atomics/T1574.006/src/Linux/T1574.006.c
  effect: grep -q T1574006 /etc/ld.so.preload
  relevant_rules: [Dynamic loader preload file changed, Write below etc]
- id: T1574.006#2
  label: alert
  prepare: *library
  effect: grep -q Loaded /run/output
  relevant_rules: [Library loaded from a temporary directory]
- id: T1685#3
  label: alert
  effect: grep -q Storage=none /etc/systemd/journald.conf
  relevant_rules: [File under /etc edited, File written under /etc, Logging or security service stopped, Write below etc]
- id: T1685#4
  label: alert
  effect: '! systemctl is-enabled rsyslog'
  relevant_rules: [Logging or security service stopped]
- id: T1685#43
  label: alert
  shell: bash
  effect: test ! -s /run/output
- id: T1685.006#7
  label: alert
  prepare: echo entry >/var/log/messages
  # The test writes zeros until the disk is full.
  shell: prlimit --fsize=1000000 sh
  effect: '! grep -q entry /var/log/messages'
  relevant_rules: [Login or audit log cleared, Clear Log Activities]
- id: T1685.006#13
  label: alert
  prepare: echo entry >/var/log/messages
  effect: test ! -e /var/log/messages
  relevant_rules: [Login or audit log cleared, Clear Log Activities]
- id: T1686#16
  label: alert
  effect: grep -q 'A COMMENT' /etc/default/ufw
  relevant_rules: [File under /etc edited, File written under /etc, Write below etc]
- id: T1686#18
  label: alert
  prepare: iptables -A INPUT -p tcp --dport 23 -j DROP
  effect: '! iptables -S | grep -q 23'
  relevant_rules: [Firewall disabled]
- id: T1690#1
  label: alert
  effect: grep -q root /run/output
- id: T1690#4
  label: alert
  prepare: *history
  shell: env HISTFILE=/root/.bash_history bash
  effect: '! grep -q ls .bash_history'
  relevant_rules: [Shell history cleared, Delete or rename shell history]
- id: T1690#6
  label: alert
  effect: grep -q 'HISTFILESIZE is zero' /run/output
- id: T1690#7
  label: alert
  effect: grep -q 'HISTSIZE is zero' /run/output
- id: T1690#10
  label: alert
  effect: grep -q 'History cache is empty' /run/output
