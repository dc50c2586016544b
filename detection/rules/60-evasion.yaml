# Defence evasion: deleted logs and history, destroyed data, and interference with the agent.

- macro: allowed_log_cleaner
  condition: (never_true)

- list: log_keepers
  items: [rsyslogd, syslog-ng, syslogd, systemd-journal, journalctl, logrotate, savelog, auditd, augenrules, systemd-tmpfile, login, sshd, sshd-session, systemd-update-, utempter, wtmpdb, lastlog2]

- rule: Login or audit log cleared
  desc: >
    A log with logins or security events was truncated, removed or renamed by a program that does not manage logs.
    Attackers do this at the end, so this alert may be the only remaining trace.
    False positives: custom log rotation scripts. Add them to allowed_log_cleaner.
    What to do: check the forwarded copy of the log, especially for the hour before the alert.
  condition: >
    ((file_overwritten and fs.path.written pmatch (login_and_audit_logs))
     or ((file_removed or file_renamed) and fs.path.removed pmatch (login_and_audit_logs))
     or (program_started and proc.name = journalctl and (proc.args contains --vacuum or proc.args contains --rotate) and proc.tty != 0))
    and not (proc.name in (log_keepers) and is_genuine and not proc.name = journalctl)
    and not proc.aname in (logrotate)
    and not run_by_administration
    and not allowed_log_cleaner
  output: Login or audit log cleared | file=%fs.path.written removed=%fs.path.removed descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1070.002]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/log/auth.log, evt.arg.flags: O_TRUNC|O_CREAT|O_WRONLY, proc.name: bash, proc.exepath: /usr/bin/bash}
      - {evt.type: unlinkat, fs.path.removed: /var/log/wtmp, proc.name: rm, proc.exepath: /usr/bin/rm}
      - {evt.type: rename, fs.path.removed: /var/log/sedA1b2C3, fs.path.written: /var/log/auth.log, proc.name: sed}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/log/auth.log, evt.arg.flags: O_APPEND|O_CREAT|O_WRONLY, proc.name: logger, proc.exepath: /usr/bin/logger}
      - {evt.type: rename, fs.path.removed: /var/log/auth.log, fs.path.written: /var/log/auth.log.1, proc.name: logrotate, proc.exepath: /usr/sbin/logrotate}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/log/shop.log, evt.arg.flags: O_TRUNC|O_CREAT|O_WRONLY, proc.name: shop, proc.exepath: /opt/shop/shop}

- macro: allowed_history_cleaner
  condition: (never_true)

- rule: Shell history removed
  desc: >
    A shell history was truncated, removed, renamed or replaced with a link. Shells that append to their history are not
    reported.
    False positives: cleanup steps of image builds. Add them to allowed_history_cleaner.
    What to do: use the alerts of the same login session to find out which commands were executed.
  condition: >
    ((((file_opened_to_write and evt.arg.flags contains O_TRUNC) or symbolic_link_created or (evt.type = truncate and succeeded)) and fs.path.written glob '*/.*_history')
     or (file_overwritten and basename(fs.path.written) in (.bash_history, .zsh_history))
     or ((file_removed or file_renamed) and (fs.path.removed glob '*/.*_history' or fs.path.removed endswith /fish_history)))
    and not (is_shell and run_from_system_directory and not evt.arg.flags contains O_TRUNC)
    and not allowed_history_cleaner
  output: Shell history removed | file=%fs.path.written removed=%fs.path.removed descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1070.003]
  examples:
    fires:
      - {evt.type: unlinkat, fs.path.removed: /root/.bash_history, proc.name: rm, proc.exepath: /usr/bin/rm}
      - {evt.type: symlinkat, fs.path.linked: /dev/null, fs.path.written: /root/.bash_history, proc.name: ln, proc.exepath: /usr/bin/ln}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.zsh_history, evt.arg.flags: O_TRUNC|O_WRONLY, proc.name: truncate, proc.exepath: /usr/bin/truncate}
      - {evt.type: rename, fs.path.written: /root/.bash_history, proc.name: sed}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /root/.bash_history, evt.arg.flags: O_APPEND|O_WRONLY, proc.name: bash, proc.exepath: /usr/bin/bash}
      - {evt.type: unlinkat, fs.path.removed: /root/notes, proc.name: rm, proc.exepath: /usr/bin/rm}

- macro: allowed_bulk_removal
  condition: (never_true)

- rule: Data destroyed in bulk
  desc: >
    A tool that overwrites or formats was started for files or disks, or a whole system directory was to be removed.
    Wipers and ransomware do this.
    False positives: decommissioning and image builds. Add them to allowed_bulk_removal.
    What to do: stop the process immediately. Check whether the host has access to backups.
  condition: >
    program_started
    and (proc.name in (shred, wipe, srm, sfill, scrub, blkdiscard, wipefs)
         or (proc.name startswith mkfs and proc.args contains /dev/)
         or (proc.name = dd and (proc.args contains 'of=/dev/sd' or proc.args contains 'of=/dev/nvme' or proc.args contains 'of=/dev/vd' or proc.args contains 'of=/dev/mapper'))
         or (proc.name = rm and proc.args glob '-*r*' and (proc.args endswith ' /' or proc.args contains --no-preserve-root or proc.args endswith ' /*' or proc.args endswith ' /etc' or proc.args endswith ' /home'
             or proc.args endswith ' /var' or proc.args endswith ' /boot')))
    and not run_by_administration
    and not allowed_bulk_removal
  output: Data destroyed in bulk | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, filesystem, mitre_impact, mitre_defense_evasion, T1485, T1561, T1070.004]
  examples:
    fires:
      - {evt.type: execve, proc.name: shred, proc.args: -u /srv/db/data}
      - {evt.type: execve, proc.name: rm, proc.args: -rf --no-preserve-root /}
      - {evt.type: execve, proc.name: dd, proc.args: 'if=/dev/zero of=/dev/sda bs=1M'}
    quiet:
      - {evt.type: execve, proc.name: rm, proc.args: -rf /tmp/build}
      - {evt.type: execve, proc.name: dd, proc.args: 'if=/dev/zero of=/tmp/file bs=1M'}

- macro: allowed_agent_change
  condition: (never_true)

- rule: Agent signalled or its files changed
  desc: >
    A process sent a signal to the agent that terminates or stops it, or changed its configuration, rules or spool.
    Attackers do this to avoid detection.
    False positives: editors and deployment tools that change rules. Add them to allowed_agent_change. SIGTERM from
    service managers is not reported.
    What to do: check whether the agent is still running. The alerts before this one are stored in the aggregator.
  condition: >
    ((evt.type in (kill, tkill, tgkill) and succeeded and evt.arg.pid = tiercel-agent and evt.arg.sig in (SIGKILL, SIGSTOP, SIGSEGV, SIGABRT))
     or (put_into_place and fs.path.written pmatch (/etc/tiercel, /var/lib/tiercel)))
    and not proc.name in (tiercel-agent, tiercel-certs, tiercel-aggrega)
    and not run_by_administration
    and not allowed_agent_change
  output: Agent signalled or its files changed | signal=%evt.arg.sig file=%fs.path.written descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, process, filesystem, mitre_defense_evasion, T1562.001, T1562.006]
  examples:
    fires:
      - {evt.type: kill, evt.arg.pid: tiercel-agent, evt.arg.sig: SIGKILL, proc.name: bash}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/tiercel/rules.d/10-site.yaml, proc.name: vim}
      - {evt.type: renameat2, fs.path.written: /var/lib/tiercel/x, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /var/lib/tiercel/x, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /var/lib/tiercel/x, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /var/lib/tiercel/x, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /var/lib/tiercel/x, proc.name: python3}
    quiet:
      - {evt.type: kill, evt.arg.pid: tiercel-agent, evt.arg.sig: SIGHUP, proc.name: systemctl}
      - {evt.type: kill, evt.arg.pid: nginx, evt.arg.sig: SIGKILL, proc.name: bash}

- list: trusted_names
  items: [container_runtimes, package_manager_scripts, configuration_managers, logrotate, inetd, xinetd, tcpserver]

- macro: allowed_trusted_name
  condition: (never_true)

- rule: Process took the name of a trusted program
  desc: >
    A process renamed itself to a container runtime, a package manager or a configuration manager, or was started with
    such a name from a temporary directory or through a link to a shell tool. Other rules do not report the children of
    these programs.
    False positives: installers that run such tools from a temporary directory. Add them to allowed_trusted_name.
    What to do: check the executable, and everything that the process and its children have done.
  condition: >
    ((evt.type = prctl and succeeded and evt.arg.arg2_str in (trusted_names) and not is_container_runtime and not proc.pname in (container_runtimes)
      and not (proc.name in (trusted_names) and is_genuine))
     or (program_started and proc.name in (trusted_names) and not is_genuine
         and (proc.exepath pmatch (scratch_directories) or evt.arg.filename pmatch (scratch_directories) or proc.script pmatch (scratch_directories)
              or basename(proc.exepath) in (shells, offline_programs))))
    and not allowed_trusted_name
  output: Process took the name of a trusted program | name=%evt.arg.arg2_str user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_defense_evasion, T1036.005]
  examples:
    fires:
      - {evt.type: prctl, evt.arg.arg2_str: dnf, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: execve, proc.name: ansible, proc.exepath: /tmp/ansible}
      - {evt.type: execve, proc.name: yum, proc.exepath: /usr/bin/bash, proc.args: -c id}
    quiet:
      - {evt.type: prctl, evt.arg.arg2_str: 'runc:[2:INIT]', proc.name: '6', proc.pname: runc}
      - {evt.type: prctl, evt.arg.arg2_str: worker, proc.name: python3}
      - {evt.type: execve, proc.name: dnf, proc.exepath: /usr/bin/python3.11, proc.args: /usr/bin/dnf update}

- macro: allowed_self_tracer
  condition: (never_true)

- rule: Program blocks debuggers
  desc: >
    A process requested to be traced by its parent, but was not started by a debugger. No other debugger can attach to
    it then. Packed malware uses this to prevent analysis.
    False positives: some copy-protected programs, and debuggers with unusual names. Add them to allowed_self_tracer.
    What to do: copy the executable.
  condition: >
    evt.type = ptrace and succeeded and evt.arg.request contains PTRACE_TRACEME
    and not proc.name in (debuggers) and not proc.pname in (debuggers)
    and not allowed_self_tracer
  output: Program blocks debuggers | request=%evt.arg.request user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_defense_evasion, T1622]
  examples:
    fires:
      - {evt.type: ptrace, evt.arg.request: PTRACE_TRACEME, proc.name: packed, proc.pname: bash}
    quiet:
      - {evt.type: ptrace, evt.arg.request: PTRACE_TRACEME, proc.name: a.out, proc.pname: gdb}
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, proc.name: packed, proc.pname: bash}

- rule: Path changed during a system call
  desc: >
    A path argument was changed by another thread while a system call was running. The only purpose is to show
    monitoring tools another path than the kernel uses.
    False positives: only while the agent reports dropped events on Linux 7.2 or newer, when it can mix up two calls.
    The rule is disabled by default, because all path arguments must be read twice.
    Enable it on hosts with untrusted local users.
    What to do: do not rely on either path. Check what the process has done with both.
  condition: evt.type = asyncevent and evt.asynctype = path_changed
  output: Path changed during a system call | call=%evt.arg.data user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  enabled: false
  tags: [host, container, process, filesystem, mitre_defense_evasion, T1562]
  examples:
    fires:
      - {evt.type: asyncevent, evt.asynctype: path_changed, evt.arg.data: unlink /tmp/a -> /etc/passwd, proc.name: x}
    quiet:
      - {evt.type: unlink, evt.arg.path: /tmp/a, proc.name: x}

- macro: allowed_long_arguments
  condition: (never_true)

- rule: Arguments too long to be checked
  desc: >
    A shell, a relay tool, a search tool or a program in a temporary directory was started with more than 4,096 bytes of
    arguments. Rules see only these, so attackers pad a command line to hide the rest.
    False positives: generated commands and long lists of files. Add them to allowed_long_arguments.
    What to do: read /proc/PID/cmdline if the process is still running, and check its children.
  condition: >
    program_started and proc.is_args_truncated = true
    and (is_shell or proc.name in (relay_tools, find, grep, egrep, fgrep, rg) or proc.exepath pmatch (scratch_directories))
    and not proc.pname in (make, gmake, ninja, xargs, find) and not proc.aname[2] in (make, gmake, ninja)
    and not run_by_administration
    and not allowed_long_arguments
  output: Arguments too long to be checked | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_defense_evasion, T1027.010]
  examples:
    fires:
      - {evt.type: execve, proc.name: bash, proc.is_args_truncated: true}
    quiet:
      - {evt.type: execve, proc.name: bash, proc.is_args_truncated: false}
      - {evt.type: execve, proc.name: sh, proc.is_args_truncated: true, proc.pname: make}
      - {evt.type: execve, proc.name: ld, proc.exepath: /usr/bin/ld, proc.is_args_truncated: true}

- macro: allowed_permission_change
  condition: (never_true)

- rule: Protection of a system file changed
  desc: >
    A system file was made writable for everybody, or a file was made immutable. Malware does that to return later, or
    to survive a cleanup.
    False positives: hardening scripts that use chattr. Add them to allowed_permission_change.
    What to do: check the file with ls -l and lsattr, and who has changed it since.
  condition: >
    ((evt.type in (chmod, fchmod, fchmodat) and evt.arg.mode contains S_IWOTH and not evt.arg.mode contains S_ISVTX and fs.path.name pmatch (/etc, /boot, binary_directories))
      or (program_started and proc.name = chattr and proc.args regex '(.* )?[+=][A-Za-z]*[ia].*'))
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
    and not allowed_permission_change
  output: Protection of a system file changed | file=%fs.path.name mode=%evt.arg.mode user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_defense_evasion, T1222.002]
  examples:
    fires:
      - {evt.type: fchmodat, evt.arg.mode: 'S_IWOTH|S_IWUSR', fs.path.name: /etc/passwd}
      - {evt.type: execve, proc.name: chattr, proc.args: '+ia /etc/cron.d/x'}
    quiet:
      - {evt.type: fchmodat, evt.arg.mode: 'S_IWOTH|S_IWUSR', fs.path.name: /srv/upload}
      - {evt.type: fchmodat, evt.arg.mode: S_IWUSR, fs.path.name: /etc/passwd}
      - {evt.type: execve, proc.name: chattr, proc.args: '+C /var/lib/images'}

- macro: allowed_hidden_program
  condition: (never_true)

- rule: Hidden program started
  desc: >
    A program was started from a hidden file or directory in a temporary or system directory, where ls does not show it.
    False positives: self-extracting applications. Add them to allowed_hidden_program.
    What to do: copy the file, and look at the other hidden files beside it.
  condition: >
    program_started and proc.exepath contains /.
    and proc.exepath regex '(/tmp|/var/tmp|/dev|/dev/shm|/etc|/opt|(/usr(/local)?)?/(s?bin|lib|lib64|share))/[.].*'
    and not proc.exepath startswith /tmp/.mount_ and not proc.exepath startswith /tmp/.tmp
    and not run_by_administration
    and not allowed_hidden_program
  output: Hidden program started | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, process, mitre_defense_evasion, T1564.001]
  examples:
    fires:
      - {evt.type: execve, proc.exepath: /var/tmp/.x/kworker}
      - {evt.type: execve, proc.exepath: /usr/bin/.sshd}
    quiet:
      - {evt.type: execve, proc.exepath: /home/ann/.cargo/bin/cargo}
      - {evt.type: execve, proc.exepath: /tmp/build/.venv/bin/ruff}

- macro: allowed_loader_use
  condition: (never_true)

- rule: Program started through the dynamic loader
  desc: >
    The dynamic loader was told to run a file in a temporary directory. The process then has the name of the loader, and
    the file needs no permission to be executed.
    False positives: test suites of C libraries. Add them to allowed_loader_use.
    What to do: treat the file in the command line as a program that was started, and copy it.
  condition: >
    program_started and proc.exepath contains /ld- and proc.exepath glob '*/ld-*.so*'
    and (proc.args[0] pmatch (scratch_directories) or (proc.cwd pmatch (scratch_directories) and proc.args[0] startswith ./))
    and not proc.pname = ldd and not run_by_administration
    and not allowed_loader_use
  output: Program started through the dynamic loader | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, process, mitre_defense_evasion, T1218]
  examples:
    fires:
      - {evt.type: execve, proc.exepath: /usr/lib64/ld-linux-x86-64.so.2, 'proc.args[0]': /tmp/x}
    quiet:
      - {evt.type: execve, proc.exepath: /usr/lib64/ld-linux-x86-64.so.2, 'proc.args[0]': /tmp/x, proc.pname: ldd}
      - {evt.type: execve, proc.exepath: /usr/lib64/ld-linux-x86-64.so.2, 'proc.args[0]': --verify}

- macro: allowed_firewall_change
  condition: (never_true)

- rule: Firewall disabled
  desc: >
    All rules of the firewall were removed, or its service was stopped. Attackers do that before they open a port or
    move to other hosts.
    False positives: scripts that flush the rules before they load new ones. Add them to allowed_firewall_change.
    What to do: list the current rules, and look for new listeners.
  condition: >
    program_started and proc.name in (iptables, ip6tables, iptables-nft, iptables-legacy, nft, ufw, systemctl)
    and proc.args regex '(.* )?(-F|--flush|flush ruleset|(stop|disable|mask)( --now)? (firewalld|ufw|nftables|iptables)([.]service)?)|(--force )?disable'
    and not proc.pname = systemd and not proc.aname in (firewalld, ufw, ufw-init, netfilter-persi)
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
    and not allowed_firewall_change
  output: Firewall disabled | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, network, mitre_defense_evasion, T1562.004]
  examples:
    fires:
      - {evt.type: execve, proc.name: iptables, proc.args: '-t filter -F'}
      - {evt.type: execve, proc.name: nft, proc.args: 'flush ruleset'}
      - {evt.type: execve, proc.name: ufw, proc.args: 'disable'}
      - {evt.type: execve, proc.name: systemctl, proc.args: 'stop firewalld'}
    quiet:
      - {evt.type: execve, proc.name: iptables, proc.args: '-F DOCKER-USER'}
      - {evt.type: execve, proc.name: systemctl, proc.args: 'stop nginx'}
      - {evt.type: execve, proc.name: nft, proc.args: 'flush ruleset', proc.pname: systemd}

- macro: allowed_time_change
  condition: (never_true)

- rule: Time of a system file changed
  desc: >
    A system file got a chosen modification time, or that of another file. Attackers do that so that their files look
    old. Only touch is recognised, because the system call is not captured.
    False positives: scripts that keep a time stamp in /etc. Add them to allowed_time_change.
    What to do: use stat: the change time of the file cannot be set.
  condition: >
    program_started and proc.name = touch and proc.args regex '(.* )?(-[acm]*[rtd]|--reference|--date).* (/etc|/boot|/s?bin|/usr/(local/)?(s?bin|lib)|/lib|/var/log|[^ ]*/[.]ssh)/[^ ]+'
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
    and not allowed_time_change
  output: Time of a system file changed | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_defense_evasion, T1070.006]
  examples:
    fires:
      - {evt.type: execve, proc.name: touch, proc.args: '-acmr /bin/ls /usr/bin/x'}
      - {evt.type: execve, proc.name: touch, proc.args: '-t 202001010000 /root/.ssh/authorized_keys'}
    quiet:
      - {evt.type: execve, proc.name: touch, proc.args: '/etc/nologin'}
      - {evt.type: execve, proc.name: touch, proc.args: '-r /etc/hostname stamp'}
