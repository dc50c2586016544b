# Defense evasion: log and history deletion, data destruction, and agent tampering.

- list: web_logs
  items: [/var/log/nginx, /var/log/apache2, /var/log/httpd]

- list: log_managers
  items: [rsyslogd, syslog-ng, syslogd, systemd-journal, journalctl, logrotate, savelog, auditd, augenrules, systemd-tmpfile, login, sshd, sshd-session, systemd-update-, utempter, wtmpdb, lastlog2]

- rule: Login or audit log cleared
  desc: >
    A login, security or web server log was edited, deleted or renamed by a program that doesn't manage logs. Attackers
    do this on their way out, so this alert may be the only trace left.
    False positives: custom log rotation scripts.
    What to do: review the forwarded copy of the log, especially the hour before the alert.
  condition: >
    ((file_overwritten and (fs.path.written pmatch (login_and_audit_logs) or (fs.path.written pmatch (web_logs) and origin.kind = login)))
     or (evt.type = ftruncate and succeeded and fd.name pmatch (login_and_audit_logs))
     or ((file_removed or file_renamed) and fs.path.removed pmatch (login_and_audit_logs))
     or (file_removed and fs.path.removed regex '/var/log/(auth[.]log|secure|syslog|wtmp|btmp)[-.][0-9]+' and origin.kind = login)
     or (file_removed and fs.path.removed pmatch (web_logs) and fs.path.removed endswith log and origin.kind = login)
     or (file_opened_for_writing and fd.name pmatch (login_and_audit_logs) and not evt.arg.flags contains O_APPEND
         and (is_interpreter or proc.real_name in (dd, shred) or runs_custom_code))
     or (program_started and proc.real_name = journalctl and (proc.args contains --vacuum or proc.args contains --rotate) and proc.tty != 0))
    and not (proc.real_name in (log_managers) and is_system_program and not proc.real_name = journalctl)
    and not run_by_maintenance_script and not is_managed_change
  output: Login or audit log cleared | file=%fs.path.written removed=%fs.path.removed descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1070.002]
  overlaps: [Clear Log Activities]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/log/auth.log, evt.arg.flags: O_TRUNC|O_CREAT|O_WRONLY, proc.name: bash, proc.exepath: /usr/bin/bash}
      - {evt.type: unlinkat, fs.path.removed: /var/log/wtmp, proc.name: rm, proc.exepath: /usr/bin/rm}
      - {evt.type: rename, fs.path.removed: /var/log/sedA1b2C3, fs.path.written: /var/log/auth.log, proc.name: sed}
      - {evt.type: unlinkat, fs.path.removed: /var/log/auth.log.1, proc.name: rm, origin.kind: login}
      - {evt.type: unlinkat, fs.path.removed: /var/log/nginx/access.log, proc.name: rm, origin.kind: login}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /var/log/wtmp, evt.arg.flags: O_RDWR, proc.exepath: /root/cleaner}
      - {evt.type: openat, evt.is_open_truncate: true, fd.typechar: f, fs.path.written: /var/log/auth.log, evt.arg.flags: O_TRUNC|O_RDONLY}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /var/log/wtmp, evt.arg.flags: O_RDWR, proc.exepath: /usr/bin/last, proc.is_installed: false}
    quiet:
      - {evt.type: unlinkat, fs.path.removed: /var/log/nginx/access.log.9.gz, proc.name: rm, origin.kind: login}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/log/auth.log, evt.arg.flags: O_APPEND|O_CREAT|O_WRONLY, proc.name: logger, proc.exepath: /usr/bin/logger}
      - {evt.type: rename, fs.path.removed: /var/log/auth.log, fs.path.written: /var/log/auth.log.1, proc.name: logrotate, proc.exepath: /usr/sbin/logrotate, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/log/shop.log, evt.arg.flags: O_TRUNC|O_CREAT|O_WRONLY, proc.name: shop, proc.exepath: /opt/shop/shop}

- rule: Shell history cleared
  desc: >
    A shell history file was truncated, deleted, renamed or replaced with a link. Attackers do this to hide the commands
    that they ran. A shell creating or appending to its history isn't reported.
    False positives: scripts that prepare a machine image.
    What to do: use other alerts from the same login session to reconstruct which commands were run.
  condition: >
    ((((file_opened_for_writing and evt.arg.flags contains O_TRUNC) or symbolic_link_created or (evt.type = truncate and succeeded)) and fs.path.written glob '*/.*_history')
     or (file_overwritten and basename(fs.path.written) in (.bash_history, .zsh_history))
     or (evt.type = ftruncate and succeeded and fd.filename in (.bash_history, .zsh_history))
     or ((file_removed or file_renamed) and (fs.path.removed glob '*/.*_history' or fs.path.removed endswith /fish_history)))
    and not (proc.real_name in (shells) and is_system_program and not evt.arg.flags contains O_TRUNC)
    and not evt.is_open_create = true and not dotfile_copy_changed and not is_container_tool and not run_by_image_builder
  output: Shell history cleared | file=%fs.path.written removed=%fs.path.removed descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1070.003]
  overlaps: [Delete or rename shell history]
  examples:
    fires:
      - {evt.type: unlinkat, fs.path.removed: /root/.bash_history, proc.name: rm, proc.exepath: /usr/bin/rm}
      - {evt.type: symlinkat, fs.path.linked: /dev/null, fs.path.written: /root/.bash_history, proc.name: ln, proc.exepath: /usr/bin/ln}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.zsh_history, evt.arg.flags: O_TRUNC|O_WRONLY, proc.name: truncate, proc.exepath: /usr/bin/truncate}
      - {evt.type: rename, fs.path.written: /root/.bash_history, proc.name: sed}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /root/.bash_history, evt.arg.flags: O_APPEND|O_WRONLY, proc.name: bash, proc.exepath: /usr/bin/bash}
      - {evt.type: unlinkat, fs.path.removed: /root/notes, proc.name: rm, proc.exepath: /usr/bin/rm}

- rule: Bulk data destruction
  desc: >
    A command was started to overwrite files, wipe or format a disk, or delete an entire system directory. This is
    typical of wipers and ransomware.
    False positives: decommissioning and image builds.
    What to do: stop the process immediately. Check whether the host can reach your backups.
  condition: >
    program_started
    and (proc.real_name in (shred, wipe, srm, sfill, scrub, blkdiscard, wipefs)
         or ((proc.real_name startswith mkfs or proc.real_name = mke2fs) and proc.args contains /dev/)
         or (proc.real_name = dd and (proc.args contains 'of=/dev/sd' or proc.args contains 'of=/dev/nvme' or proc.args contains 'of=/dev/vd' or proc.args contains 'of=/dev/mapper'))
         or (proc.real_name = rm and proc.args glob '-*r*'
             and (proc.args contains --no-preserve-root
                  or proc.args regex '.* /([*]|(etc|home|boot|srv|var|var/(log|www|backups|lib/(mysql|postgresql|mongodb)))/?)?')))
    and not run_by_trusted_automation
    and not (is_infrastructure and (proc.real_name startswith mkfs or proc.real_name in (mke2fs, wipefs, blkdiscard)))
  output: Bulk data destruction | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, filesystem, mitre_impact, mitre_defense_evasion, T1485, T1561, T1070.004]
  overlaps: [Remove Bulk Data from Disk]
  examples:
    fires:
      - {evt.type: execve, proc.name: shred, proc.args: -u /srv/db/data}
      - {evt.type: execve, proc.name: rm, proc.args: -rf --no-preserve-root /}
      - {evt.type: execve, proc.name: dd, proc.args: 'if=/dev/zero of=/dev/sda bs=1M'}
      - {evt.type: execve, proc.name: rm, proc.args: '-rf /var/lib/mysql/'}
      - {evt.type: execve, proc.name: shred, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}
    quiet:
      - {evt.type: execve, proc.name: rm, proc.args: '-rf /var/www/shop/cache'}
      - {evt.type: execve, proc.name: rm, proc.args: -rf /tmp/build}
      - {evt.type: execve, proc.name: dd, proc.args: 'if=/dev/zero of=/tmp/file bs=1M'}
      - {evt.type: execve, proc.name: mke2fs, proc.args: /dev/sdb, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}

# evt.arg.pid resolves to the name of the host process with that PID. If the sender is in another PID namespace, the PID
# refers to an unrelated process, because host processes aren't visible there.
- macro: signal_sent_on_host
  condition: (evt.type in (kill, tkill, tgkill) and succeeded and not (proc.vpid > 0 and proc.vpid != val(proc.pid)))

# The Helm chart's entrypoint keeps a new member's join token in the data directory.
- macro: join_token_saved_by_chart
  condition: >
    (fs.path.written = /var/lib/tiercel/aggregator/joined
     and in_container and not origin.kind = exec)

- rule: Agent process or files tampered with
  desc: >
    A process sent the agent a signal that kills or suspends it, or modified the agent's configuration, rules or spool.
    Attackers do this to evade detection.
    False positives: editors and deployment tools that update rules. SIGTERM from a service manager isn't reported.
    What to do: check whether the agent is still running. Earlier alerts are stored on the aggregator.
  condition: >
    ((signal_sent_on_host and evt.arg.pid = tiercel-agent and evt.arg.sig in (SIGKILL, SIGSTOP, SIGSEGV, SIGABRT))
     or (file_written_or_replaced and fs.path.written pmatch (/etc/tiercel, /var/lib/tiercel) and not feed_written_by_job)
     or ((file_removed or file_renamed) and fs.path.removed pmatch (/etc/tiercel, /var/lib/tiercel) and not feed_written_by_job))
    and not (proc.real_name in (tiercel-agent, tiercel-certs, tiercel-aggrega) and is_system_program)
    and not join_token_saved_by_chart
    and not run_by_trusted_automation
  output: Agent process or files tampered with | signal=%evt.arg.sig file=%fs.path.written descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, process, filesystem, mitre_defense_evasion, T1562.001, T1562.006]
  examples:
    fires:
      - {evt.type: kill, evt.arg.pid: tiercel-agent, evt.arg.sig: SIGKILL, proc.name: bash}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/tiercel/rules.d/10-site.yaml, proc.name: vim}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/lib/tiercel/aggregator/log.redb, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/lib/tiercel/aggregator/joined, container.id: 0123456789ab, origin.kind: exec}
      - {evt.type: renameat2, fs.path.written: /var/lib/tiercel/x, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /var/lib/tiercel/x, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /var/lib/tiercel/x, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /var/lib/tiercel/x, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /var/lib/tiercel/x, proc.name: python3}
      - {evt.type: unlinkat, fs.path.removed: /etc/tiercel/rules.d/own.yaml, proc.name: rm}
      - {evt.type: unlinkat, fs.path.removed: /etc/tiercel/indicators.d/a.txt, origin.kind: job, origin.user: root}
      - {evt.type: renameat2, fs.path.removed: /etc/tiercel/agent.yaml, fs.path.written: /etc/tiercel/indicators.d/a.txt, origin.kind: job, origin.user: root}
      - {evt.type: linkat, fs.path.linked: /etc/tiercel/agent.yaml, fs.path.written: /etc/tiercel/indicators.d/a.txt, origin.kind: job, origin.user: root}
      - {evt.type: rename, fs.path.removed: /etc/tiercel/rules.d, fs.path.written: /tmp/rules, proc.name: mv}
    quiet:
      - {evt.type: renameat2, fs.path.removed: /etc/tiercel/indicators.d/.a, fs.path.written: /etc/tiercel/indicators.d/a.txt, origin.kind: job, origin.user: root}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/lib/tiercel/aggregator/joined, container.id: 0123456789ab}
      - {evt.type: kill, evt.arg.pid: tiercel-agent, evt.arg.sig: SIGHUP, proc.name: systemctl}
      - {evt.type: kill, evt.arg.pid: nginx, evt.arg.sig: SIGKILL, proc.name: bash}

- list: trusted_names
  items: [container_runtimes, low_level_runtimes, dnf, yum, emerge, configuration_managers, logrotate, inetd, xinetd, tcpserver]

- rule: Process masquerading as a trusted program
  desc: >
    A process renamed itself to look like a kernel thread, container runtime or system tool, or a program with a trusted
    name turned out to be a shell utility or a file in a temporary directory. Attackers do this to fool both detection
    rules and people.
    False positives: installers that run these tools from a temporary directory.
    What to do: inspect the executable, and review everything that the process and its children did.
  condition: >
    ((evt.type = prctl and succeeded and evt.arg.arg2_str in (trusted_names) and not (proc.real_name in (trusted_names) and proc.is_installed = true))
     or (evt.type = prctl and succeeded and evt.arg.arg2_str regex '[[]?(kworker|kthreadd|ksoftirqd|kswapd|migration/|rcu_).*|sshd|crond?'
         and (is_interpreter or runs_custom_code))
     or (program_started and proc.name in (trusted_names) and not (proc.real_name in (trusted_names) and is_system_program)
         and (proc.exepath pmatch (temp_directories) or evt.arg.filename pmatch (temp_directories) or proc.script pmatch (temp_directories)
              or basename(proc.exepath) in (shells, non_network_programs))))
  output: Process masquerading as a trusted program | name=%evt.arg.arg2_str user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_defense_evasion, T1036.005]
  examples:
    fires:
      - {evt.type: prctl, evt.arg.arg2_str: dnf, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: execve, proc.name: ansible, proc.exepath: /tmp/ansible}
      - {evt.type: execve, proc.name: yum, proc.exepath: /usr/bin/bash, proc.args: -c id}
    quiet:
      - {evt.type: prctl, evt.arg.arg2_str: 'runc:[2:INIT]', proc.name: '6', proc.real_name: runc, proc.is_installed: true}
      - {evt.type: prctl, evt.arg.arg2_str: worker, proc.name: python3}
      - {evt.type: execve, proc.name: dnf, proc.exepath: /usr/bin/python3.11, proc.args: /usr/bin/dnf update}

- rule: Debugger evasion via ptrace
  desc: >
    A process asked to be traced by its parent, which isn't a debugger. This prevents any real debugger from attaching.
    Packed malware does this to resist analysis.
    False positives: some copy-protected software, and debuggers with unusual names.
    What to do: save a copy of the executable.
  condition: >
    evt.type = ptrace and succeeded and evt.arg.request contains PTRACE_TRACEME
    and not proc.real_name in (debuggers) and not proc.pname in (debuggers)
  output: Debugger evasion via ptrace | request=%evt.arg.request user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_defense_evasion, T1622]
  overlaps: [PTRACE anti-debug attempt]
  examples:
    fires:
      - {evt.type: ptrace, evt.arg.request: PTRACE_TRACEME, proc.name: packed, proc.pname: bash}
    quiet:
      - {evt.type: ptrace, evt.arg.request: PTRACE_TRACEME, proc.name: a.out, proc.pname: gdb}
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, proc.name: packed, proc.pname: bash}

- rule: Path changed during a system call
  desc: >
    Another thread modified a path argument while a system call was in progress. The only reason to do this is to show
    monitoring tools a different path from the one that the kernel uses. The rule is disabled by default, because it
    requires reading every path argument twice. Enable it on hosts with untrusted local users.
    False positives: on Linux 7.2 or later, the agent can mistake two system calls for one while it is dropping events.
    What to do: check both paths in the alert, because the kernel may have used either one.
  condition: evt.type = asyncevent and evt.asynctype = path_changed
  output: Path changed during a system call | syscall=%evt.arg.data user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  enabled: false
  tags: [host, container, process, filesystem, mitre_defense_evasion, T1562]
  examples:
    fires:
      - {evt.type: asyncevent, evt.asynctype: path_changed, evt.arg.data: unlink /tmp/a -> /etc/passwd, proc.name: x}
    quiet:
      - {evt.type: unlink, evt.arg.path: /tmp/a, proc.name: x}

- rule: Command line too long to inspect
  desc: >
    A shell, relay tool, search tool, administration tool or program in a temporary directory was started with more than
    4,096 bytes of arguments. Rules can't see past that limit, so attackers pad a command line to hide the rest.
    False positives: generated commands and long file lists.
    What to do: read /proc/PID/cmdline if the process is still running, and check its child processes.
  condition: >
    program_started and proc.is_args_truncated = true
    and (is_shell or proc.real_name in (relay_tools, find, grep, egrep, fgrep, rg) or proc.exepath pmatch (temp_directories)
         or proc.real_name in (account_tools, auditctl, dd, getcap, iptables, ip6tables, ufw))
    and not proc.pname in (make, gmake, ninja, xargs, find) and not proc.aname[2] in (make, gmake, ninja)
    and not run_by_trusted_automation and not is_build
  output: Command line too long to inspect | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_defense_evasion, T1027.010]
  examples:
    fires:
      - {evt.type: execve, proc.name: bash, proc.is_args_truncated: true}
    quiet:
      - {evt.type: execve, proc.name: bash, proc.is_args_truncated: false}
      - {evt.type: execve, proc.name: sh, proc.is_args_truncated: true, proc.pname: make}
      - {evt.type: execve, proc.name: ld, proc.exepath: /usr/bin/ld, proc.is_args_truncated: true}

- rule: System file permissions or attributes changed
  desc: >
    A system file was made world-writable, or a file's immutable or append-only attribute was set or cleared. Malware
    does this to regain access later or to survive a cleanup.
    False positives: hardening scripts that use chattr.
    What to do: inspect the file with ls -l and lsattr, and check who has modified it since the alert.
  condition: >
    ((evt.type in (chmod, fchmod, fchmodat, fchmodat2) and evt.arg.mode contains S_IWOTH and not evt.arg.mode contains S_ISVTX and fs.path.name pmatch (/etc, /boot, binary_directories))
      or (program_started and proc.real_name = chattr and proc.args regex '(.* )?[-+=][A-Za-z]*[ia].*'))
    and not is_managed_change and outside_entrypoint and not in_build_container
  output: System file permissions or attributes changed | file=%fs.path.name mode=%evt.arg.mode user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1222.002]
  examples:
    fires:
      - {evt.type: fchmodat, evt.arg.mode: 'S_IWOTH|S_IWUSR', fs.path.name: /etc/passwd}
      - {evt.type: execve, proc.name: chattr, proc.args: '+ia /etc/cron.d/x'}
    quiet:
      - {evt.type: fchmodat, evt.arg.mode: 'S_IWOTH|S_IWUSR', fs.path.name: /srv/upload}
      - {evt.type: fchmodat, evt.arg.mode: S_IWUSR, fs.path.name: /etc/passwd}
      - {evt.type: execve, proc.name: chattr, proc.args: '+C /var/lib/images'}

- rule: Hidden program started
  desc: >
    A program or script was run from a hidden file or directory in a temporary or system location, or from a deceptive
    path. Examples include a directory named "...", a name with a trailing space or a document extension, and a
    temporary file named after a system service.
    False positives: self-extracting applications.
    What to do: save a copy of the file, and look for other hidden files next to it.
  condition: >
    program_started
    and ((proc.program contains /. and proc.program regex '((/tmp|/var/tmp|/dev|/dev/shm|/etc|/opt|/run|/var/(lib|spool|www)|(/usr(/local)?)?/(s?bin|lib|lib64|share))/[.]|.*/[.]([.][.]| |[.] )).*|(/var)?/tmp/.*/[.][^/]+')
         or proc.program endswith ' '
         or proc.program regex '.*[.](pdf|docx?|xlsx?|pptx?|jpe?g|png|gif|mp[34])([.](sh|py|pl|bin|elf|run))?'
         or (proc.program pmatch (temp_directories) and (proc.name in (cron, crond, sshd, systemd, init, rsyslogd, dbus-daemon, kthreadd) or proc.name startswith kworker))
         or proc.exe glob '[[]k*]')
    and not proc.program startswith /tmp/.mount_ and not proc.program startswith /tmp/.tmp
    and not run_by_maintenance_script and not run_by_trusted_automation and not is_build
  output: Hidden program started | path=%proc.program user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_defense_evasion, T1564.001, T1036.005, T1036.006, T1036.007]
  examples:
    fires:
      - {evt.type: execve, proc.program: /var/tmp/.x/kworker}
      - {evt.type: execve, proc.program: /home/ann/.../sh}
      - {evt.type: execve, proc.program: /home/ann/report.pdf.sh}
      - {evt.type: execve, proc.program: /srv/x, proc.exe: '[kworker/0:1]'}
    quiet:
      - {evt.type: execve, proc.program: /home/ann/.cargo/bin/cargo}
      - {evt.type: execve, proc.program: /tmp/build/.venv/bin/ruff}

- rule: Shell copied
  desc: >
    A shell binary was copied. Attackers give the copy an innocent name or set its setuid bit.
    False positives: scripts that build a chroot or initramfs.
    What to do: use the command line to locate the copy, and check its permissions.
  condition: >
    file_opened_for_reading and fd.name in (/bin/sh, /bin/bash, /bin/dash, /bin/zsh, /usr/bin/sh, /usr/bin/bash, /usr/bin/dash, /usr/bin/zsh)
    and proc.real_name in (cp, install, dd, cat) and not run_by_maintenance_script
    and not is_managed_change and not in_build_container
  output: Shell copied | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_defense_evasion, T1036.003]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /usr/bin/dash, proc.name: cp}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /usr/bin/dash, proc.name: sha256sum}

- rule: Library loaded from a temporary directory
  desc: >
    A core system utility loaded a shared library from a temporary directory, for example through LD_PRELOAD. The
    library's code runs under the utility's name.
    False positives: test suites that preload a library.
    What to do: save a copy of the library, and look for LD_PRELOAD in the parent's environment.
  condition: >
    file_opened_for_reading and fd.name pmatch (/tmp, /var/tmp, /dev/shm) and fd.name contains .so
    and evt.arg.flags contains O_CLOEXEC and not evt.arg.flags contains O_NONBLOCK and not evt.arg.flags contains O_NOFOLLOW
    and proc.real_name in (non_network_programs, shells, login_programs, account_tools, ssh, ssh-keygen, ssh-agent, openssl)
    and fd.name regex '.*[.]so([.][0-9]+)*'
    and not run_by_trusted_automation and not run_by_maintenance_script and not in_build_container
  output: Library loaded from a temporary directory | library=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, mitre_persistence, T1574.006]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /tmp/x.so, evt.arg.flags: O_RDONLY|O_CLOEXEC, proc.name: ls}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /tmp/x.so, evt.arg.flags: O_RDONLY, proc.name: cp}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /tmp/x.so, evt.arg.flags: O_RDONLY|O_CLOEXEC, proc.name: java}

- rule: Program started through the dynamic loader
  desc: >
    The dynamic loader was invoked directly to run a file in a temporary directory. The process appears under the
    loader's name, and the file doesn't need execute permission.
    False positives: C library test suites.
    What to do: assume that the file named in the command line was executed, and save a copy of it.
  condition: >
    program_started and proc.exepath contains /ld- and proc.exepath glob '*/ld-*.so*'
    and (proc.args[0] pmatch (temp_directories) or (proc.cwd pmatch (temp_directories) and proc.args[0] startswith ./))
    and not proc.pname = ldd and not run_by_trusted_automation
  output: Program started through the dynamic loader | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, process, mitre_defense_evasion, T1218]
  examples:
    fires:
      - {evt.type: execve, proc.exepath: /usr/lib64/ld-linux-x86-64.so.2, 'proc.args[0]': /tmp/x}
    quiet:
      - {evt.type: execve, proc.exepath: /usr/lib64/ld-linux-x86-64.so.2, 'proc.args[0]': /tmp/x, proc.pname: ldd}
      - {evt.type: execve, proc.exepath: /usr/lib64/ld-linux-x86-64.so.2, 'proc.args[0]': --verify}

# HUP, USR1 and USR2 are excluded, because log rotation sends them to services.
- macro: service_stopped
  condition: >
    (program_started and proc.real_name in (systemctl, service, rc-service) and proc.args regex '(.* )?(stop|disable|mask|kill)( .*)?'
     and not proc.args regex 'kill (-s |--signal[ =])(SIG)?(HUP|USR1|USR2)( --kill-whom?=main)? [^ ]+')

# A system unit's own commands, as opposed to the programs that its daemon runs.
- macro: run_by_system_unit
  condition: (origin.kind = service and user.uid = 0 and not origin.entry exists and not in_container)

- rule: Firewall disabled
  desc: >
    The firewall was flushed, set to accept all traffic or stopped, or its logging was turned off. Attackers do this
    before opening a port or moving laterally.
    False positives: scripts that flush the firewall rules before loading new ones.
    What to do: review the current firewall rules, and look for new listening ports.
  condition: >
    program_started
    and ((proc.real_name in (iptables, nft)
          and proc.args regex '(.* )?(-F|--flush|flush ruleset|(-F|--flush) (INPUT|OUTPUT)|(-P|--policy) INPUT ACCEPT)( -.*)?')
         or (proc.real_name = ufw and proc.args regex '(.* )?(disable|reset|logging off|default allow( incoming)?)')
         or (service_stopped and proc.args regex '(.* )?(firewalld|ufw|nftables|iptables)([.]service)?( .*)?'))
    and not (proc.real_name in (iptables, nft) and run_by_maintenance_script)
    and not run_by_system_unit and not is_entrypoint
    and not run_by_trusted_automation and not run_by_image_builder
    and not is_infrastructure
  output: Firewall disabled | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, network, mitre_defense_evasion, T1562.004]
  examples:
    fires:
      - {evt.type: execve, proc.name: iptables, proc.args: -t filter -F}
      - {evt.type: execve, proc.name: ufw, proc.args: /usr/sbin/ufw disable}
      - {evt.type: execve, proc.name: systemctl, proc.args: stop firewalld}
      - {evt.type: execve, proc.name: iptables, proc.args: '-F -w'}
    quiet:
      - {evt.type: execve, proc.name: iptables, proc.args: -F DOCKER-USER}
      - {evt.type: execve, proc.name: systemctl, proc.args: stop nginx}
      - {evt.type: execve, proc.name: nft, proc.args: flush ruleset, origin.kind: service, user.uid: 0}

- list: security_services
  items: [rsyslogd, syslog-ng, syslogd, systemd-journal, auditd, falco, osqueryd, wazuh-agentd, falcon-sensor, auditbeat, filebeat, clamd]

- macro: security_package_removed
  condition: >
    (program_started and origin.kind = login and proc.real_name in (apt, apt-get, dnf, yum, zypper)
     and proc.args regex '(.* )?(remove|purge|erase) (.* )?(auditd?|rsyslog|apparmor|fail2ban|tiercel-agent|falco|osquery|wazuh-agent)( .*)?')

- rule: Logging or security service stopped
  desc: >
    System logging, audit logging or a security service was stopped, killed or uninstalled. Attackers do this so that
    their next steps leave no trace.
    False positives: administrators replacing one of these services.
    What to do: restart the service, and use other alerts from this login session to find out what happened while it was
    down.
  condition: >
    ((service_stopped
      and proc.args regex '(.* )?(r?syslog(-ng|d)?|systemd-journald|auditd|apparmor|fail2ban|tiercel-agent|falco[a-z-]*|osqueryd|wazuh-agent|[a-z]+beat|elastic-agent|clamav-[a-z]+|cbdaemon)([.][a-z]+)?( .*)?')
     or (program_started and proc.real_name = auditctl and proc.args regex '(.* )?(-e ?0|-D)( .*)?' and not run_by_system_unit and not run_by_maintenance_script)
     or (program_started and proc.real_name in (aa-teardown, aa-disable))
     or (signal_sent_on_host and evt.arg.pid in (security_services) and evt.arg.sig in (SIGKILL, SIGSTOP, SIGTERM)
         and origin.kind = login and not (proc.real_name in (security_services) and is_system_program))
     or security_package_removed)
    and not is_declared_automation and not run_by_configuration_manager and (security_package_removed or not run_by_package_manager)
    and not is_container_runtime and not run_by_image_builder
  output: Logging or security service stopped | target=%evt.arg.pid user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_defense_evasion, T1562.001, T1562.012]
  examples:
    fires:
      - {evt.type: execve, proc.name: systemctl, proc.args: disable --now syslog.socket rsyslog}
      - {evt.type: kill, evt.arg.pid: auditd, evt.arg.sig: SIGKILL, origin.kind: login, proc.name: pkill}
      - {evt.type: kill, evt.arg.pid: auditd, evt.arg.sig: SIGKILL, origin.kind: login, proc.name: pkill, proc.pid: 900, proc.vpid: 900}
      - {evt.type: execve, proc.name: apt-get, proc.args: 'purge -y auditd', origin.kind: login, proc.exepath: /usr/bin/apt-get}
    quiet:
      - {evt.type: execve, proc.name: apt-get, proc.args: 'purge -y nano', origin.kind: login, proc.exepath: /usr/bin/apt-get}
      - {evt.type: execve, proc.name: systemctl, proc.args: restart rsyslog}
      - {evt.type: kill, evt.arg.pid: auditd, evt.arg.sig: SIGKILL, origin.kind: login, proc.name: pkill, proc.pid: 900, proc.vpid: 7}

- rule: Kernel security setting changed
  desc: >
    A process opened a kernel security setting for writing. These settings include SELinux enforcement, address space
    randomization and the restrictions on ptrace and kernel addresses. Turning them off makes exploitation easier.
    False positives: hardening scripts and debugging sessions.
    What to do: compare the value with the same setting on another host.
  condition: >
    file_opened_for_writing
    and fd.name in (/sys/fs/selinux/enforce, /sys/kernel/security/apparmor/.remove, /proc/sys/kernel/randomize_va_space, /proc/sys/kernel/yama/ptrace_scope,
                    /proc/sys/kernel/kptr_restrict, /proc/sys/vm/mmap_min_addr, /proc/sys/fs/suid_dumpable, /proc/sys/fs/protected_symlinks, /proc/sys/fs/protected_hardlinks,
                    /proc/sys/kernel/ftrace_enabled)
    and not (is_system_program
             and (proc.real_name in (systemd, systemd-sysctl, apport, apparmor_parser) or (proc.real_name = sysctl and proc.args regex '(-[a-z] )*(-p|--system|--load).*')))
    and not run_by_trusted_automation and not is_container_runtime
  output: Kernel security setting changed | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1562.001]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/randomize_va_space, proc.name: sysctl, proc.args: -w kernel.randomize_va_space=0}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/kptr_restrict, proc.name: sysctl, proc.args: --system, proc.exepath: /usr/sbin/sysctl, proc.is_installed: true}

- rule: File timestamp forged
  desc: >
    The modification time of a program, library, log or key was set explicitly, or a logged-in user copied a system
    file's timestamp to another file. Attackers use this technique, known as timestomping, to make their files look old.
    False positives: programs that preserve timestamps when copying files.
    What to do: run stat on the file and check its change time (ctime), which can't be set this way.
  condition: >
    evt.type in (utime, utimes, futimesat, utimensat) and succeeded and evt.arg.times = given
    and (((fs.path.name pmatch (binary_directories, library_directories, login_and_audit_logs, /etc, /boot) or fs.path.name contains /.ssh/)
          and (proc.real_name in (interpreters) or runs_custom_code or (proc.real_name = touch and proc.args regex '(.* )?(-[achm]*[dtr]|--date|--ref).*')))
         or (proc.real_name = touch and fs.path.name pmatch (/var/log, /usr/local/lib) and proc.args regex '(.* )?(-[achm]*[dtr]|--date|--ref).*')
         or (proc.real_name = touch and origin.kind = login and proc.args regex '(.* )?(-[acm]*r ?|--reference[ =])/(s?bin|usr|lib|etc)/.*'))
    and not is_managed_change and not is_entrypoint and not in_build_container
  output: File timestamp forged | file=%fs.path.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1070.006]
  examples:
    fires:
      - {evt.type: utimensat, evt.arg.times: given, fs.path.name: /usr/bin/ls, proc.name: python3}
      - {evt.type: utimensat, evt.arg.times: given, fs.path.name: /var/log/nginx/access.log, proc.name: touch, proc.args: -t 202001010000 access.log}
    quiet:
      - {evt.type: utimensat, evt.arg.times: now, fs.path.name: /etc/nologin, proc.name: touch}
      - {evt.type: utimensat, evt.arg.times: given, fs.path.name: /srv/a, proc.name: python3}

- rule: File hidden in /dev
  desc: >
    A regular file was created in /dev or in one of its hidden subdirectories. Rootkits keep files there because people
    and scanners rarely look.
    False positives: writes to a mistyped or missing device, such as /dev/nul.
    What to do: read the file, and investigate the program that wrote it.
  condition: >
    file_opened_for_writing and evt.is_open_create = true and (fd.directory = /dev or fd.name startswith /dev/.)
    and not run_by_trusted_automation and not is_container_runtime
  output: File hidden in /dev | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_defense_evasion, T1564.001]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, evt.is_open_create: true, fd.typechar: f, fd.name: /dev/ttyop, fd.directory: /dev}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, evt.is_open_create: false, fd.typechar: f, fd.name: /dev/null, fd.directory: /dev}
      - {evt.type: openat, evt.is_open_write: true, evt.is_open_create: true, fd.typechar: f, fd.name: /dev/shm/cache, fd.directory: /dev/shm}
