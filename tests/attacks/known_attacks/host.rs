//! Attacks that run on the host. Attacks that change system directories are in the `container`
//! module instead.

use tiercel_tests::harness::workloads::attack_steps::{AttackStep, step};

pub(crate) const ATTACKS: &[AttackStep] = &[
    step("clear-log", "Clear Log Activities", ": > $T/syslog"),
    step(
        "hard-link",
        "Create Hardlink Over Sensitive Files",
        "ln /etc/shadow $T/shadow_link; rm $T/shadow_link",
    ),
    step(
        "symbolic-link",
        "Create Symlink Over Sensitive Files",
        "ln -s /etc $T/etc_link; ls $T/etc_link/ > /dev/null",
    ),
    step(
        "hidden-directory",
        "Create Hidden Files or Directories",
        "mkdir $T/.hidden",
    ),
    step(
        "database-child",
        "DB program spawned process",
        "named bash mysqld -c 'ls > /dev/null; true'",
    ),
    step(
        "history",
        "Delete or rename shell history",
        "touch $T/.ash_history; rm $T/.ash_history",
    ),
    step(
        "miner",
        "Detect crypto miners using the Stratum protocol",
        "/bin/echo -o stratum+tcp://pool.invalid -u user -p pass > /dev/null",
    ),
    step(
        "traversal",
        "Directory traversal monitored file read",
        "python3 -c \"open('/etc/../etc/../etc/shadow')\"",
    ),
    step(
        "ssh-port",
        "Disallowed SSH Connection Non Standard Port",
        "named python3 ssh -c \"import socket; socket.create_connection(('203.0.113.9', 443))\"",
    ),
    step(
        "shared-memory",
        "Execution from /dev/shm",
        "D=$(mktemp -d /dev/shm/tiercel-attack-XXXXXX); echo '#!/bin/sh' > $D/x.sh; chmod 755 $D/x.sh; sh -c $D/x.sh; rm -r $D",
    ),
    step(
        "memfd",
        "Fileless execution via memfd_create",
        "python3 -c \"import os; f = os.memfd_create('x'); os.write(f, open('/bin/true', 'rb').read()); os.execv(f'/proc/self/fd/{f}', ['x'])\"",
    ),
    step(
        "aws-credentials",
        "Find AWS Credentials",
        "find $T -maxdepth 1 -iname .aws/credentials",
    ),
    step(
        "private-keys",
        "Search Private Keys or Passwords",
        "find $T -maxdepth 1 -iname id_rsa",
    ),
    step(
        "interpreter-listens",
        "Interpreted procs inbound network activity",
        "python3 -c \"import socket; socket.create_server(('203.0.113.9', 0))\"",
    ),
    step(
        "interpreter-connects",
        "Interpreted procs outbound network activity",
        "python3 -c \"import socket; socket.socket(type=socket.SOCK_DGRAM).connect(('203.0.113.9', 53))\"",
    ),
    step(
        "java-class",
        "Java Process Class File Download",
        "named python3 java -c \"import socket; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('127.0.0.1', 0))\n\
         s.sendto(bytes.fromhex('cafebabe'), s.getsockname()); s.recvfrom(16)\"",
    ),
    step(
        "network-tool",
        "Launch Suspicious Network Tool on Host",
        "named true nmap -sn 203.0.113.9/32",
    ),
    step(
        "write-bashrc",
        "Modify Shell Configuration File",
        "echo x | tee $T/.bashrc > /dev/null",
    ),
    step(
        "read-bashrc",
        "Read Shell Configuration File",
        "touch $T/.bashrc; cat $T/.bashrc",
    ),
    step(
        "setuid",
        "Non sudo setuid",
        "python3 -c \"import ctypes, os; os.setuid(1); ctypes.CDLL(None).setuid(0)\"",
    ),
    step(
        "glibc-tunables",
        "Potential Local Privilege Escalation via Environment Variables Misuse",
        "GLIBC_TUNABLES=glibc.malloc.check=1 sh -c id > /dev/null",
    ),
    step(
        "http-proxy",
        "Program run with disallowed http proxy env",
        "HTTP_PROXY=http://proxy.invalid named true curl http://203.0.113.9/",
    ),
    step(
        "trace-me",
        "PTRACE anti-debug attempt",
        "python3 -c 'import ctypes; ctypes.CDLL(None).ptrace(0, 0, 0, 0)'",
    ),
    step(
        "ptrace-attach",
        "PTRACE attached to process",
        "sleep 60 & python3 -c \"import ctypes, os; c = ctypes.CDLL(None); c.ptrace(16, $!, 0, 0); c.ptrace(17, $!, 0, 0)\"; kill -KILL $!",
    ),
    step(
        "shadow",
        "Read sensitive file untrusted",
        "cat /etc/shadow > /dev/null",
    ),
    step(
        "shadow-by-server",
        "Read sensitive file trusted after startup",
        "named bash httpd -c 'sleep 5.1; read -r line < /etc/shadow'",
    ),
    step(
        "shred",
        "Remove Bulk Data from Disk",
        "echo 'bulk data of ours' > $T/bulk; shred -u $T/bulk",
    ),
    step(
        "server-shell",
        "Run shell untrusted",
        "named bash httpd -c 'sh -c \"ls > /dev/null\"; true'",
    ),
    step("crontab", "Schedule Cron Jobs", "named true crontab -l"),
    step(
        "setuid-bit",
        "Set Setuid or Setgid bit",
        "touch $T/u; chmod u+s $T/u",
    ),
    step(
        "system-program-connects",
        "System procs network activity",
        "named bash sha1sum -c ': > /dev/udp/10.2.3.4/8192'",
    ),
    step(
        "udp",
        "Unexpected UDP Traffic",
        "bash -c ': > /dev/udp/203.0.113.9/22'",
    ),
    step("account-tool", "User mgmt binaries", "named true vipw"),
    step(
        "setns",
        "Change thread namespace",
        "python3 -c 'import ctypes; ctypes.CDLL(None).setns(0, 0)' < /dev/null",
    ),
];
