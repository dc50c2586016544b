# Execution: unexpected programs and fileless code.

# PostgreSQL's archive and restore commands. Unlike COPY with PROGRAM, they don't get a pipe of their own, but
# that can't be told if the log is a pipe too. An attacker who imitates one still faces the rules for network services.
- macro: is_wal_command
  condition: >
    (proc.pname in (postgres, postmaster) and not proc.stdin.type = pipe and (not proc.stdout.type = pipe or proc.stderr.type = pipe)
     and ((proc.args regex '([-A-Za-z0-9_./:@=!<>" ]*[0-9A-F]{8}([0-9A-F]{16}|[.]history)[-A-Za-z0-9_./:@=<>" ]*(&&|$))+'
           and proc.cmdline regex '(sh -c (-- )?)?( ?([a-z/]*/)?(test|cp|mv|chmod|sync|rsync|scp|g(un)?zip|zstd|lz4|pg[a-z_]+|wal-g|barman-[a-z-]+|manager|[-_a-z]+[.]sh) [^&]*(&&|$))+')
          or proc.cmdline regex '(sh -c (-- )?)?((/usr)?/bin/)?(true|false|:|exit 0)'))

- rule: Program started by a database server
  desc: >
    A database server started a shell, interpreter or other command-line tool. Attackers turn SQL injection into command
    execution with COPY TO PROGRAM, user-defined functions or modules.
    False positives: unusual PostgreSQL archive and backup commands. Add an exception for their command lines.
    What to do: review the command line, find the statement in the query log, and check which account ran it.
  condition: >
    program_started and proc.pname in (database_servers)
    and (is_shell or is_interpreter or proc.real_name in (file_transfer_tools, relay_tools)
         or proc.real_name in (discovery_commands, non_network_programs) or proc.exepath pmatch (temp_directories))
    and not is_wal_command
    and not (proc.cmdline in ('sh -c locale -a', 'sh -c -- locale -a') and run_from_system_directory)
  output: Program started by a database server | parent_command=%proc.pcmdline user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, process, mitre_execution, mitre_initial_access, T1190, T1059]
  overlaps: [DB program spawned process, Run shell untrusted]
  examples:
    fires:
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.cmdline: sh -c id}
      - {evt.type: execve, proc.name: curl, proc.pname: redis-server}
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.args: '-c cp 000000010000000000000002 x; id', proc.cmdline: 'sh -c cp 000000010000000000000002 x; id'}
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.args: '-c cp 000000010000000000000002 x && id -u', proc.cmdline: 'sh -c cp 000000010000000000000002 x && id -u', proc.stdout.type: pipe}
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.args: '-c cp /etc/passwd /dev/stdout && test 000000010000000000000002', proc.stdout.type: pipe}
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.args: '-c /var/lib/postgresql/cp -c id 000000010000000000000002', proc.stdout.type: pipe}
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.args: '-c rsync -e sh 000000010000000000000002 host:', proc.stdout.type: pipe}
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.args: '-c test 00000002.history && ls / 00000002.history', proc.cmdline: 'sh -c test 00000002.history && ls / 00000002.history'}
    quiet:
      - {evt.type: execve, proc.name: sh, proc.pname: postgres, proc.args: '-c test ! -f /a/000000010000000000000002 && cp pg_wal/000000010000000000000002 /a', proc.cmdline: 'sh -c test ! -f /a/000000010000000000000002 && cp pg_wal/000000010000000000000002 /a'}
      - {evt.type: execve, proc.name: postgres, proc.pname: postgres}
      - {evt.type: execve, proc.name: sh, proc.pname: cron}

- rule: Possible command injection in a network service
  desc: >
    A service that accepts connections ran a command that attackers use to explore a host or fetch their tools, either
    appended to another command or as a person would type it into a web shell. Together with an unrelated warning, this
    raises a critical alert.
    False positives: status pages, and libraries that collect system information.
    What to do: review the command line, and find the request in the service's log.
  condition: >
    program_started and is_service_command
    and (proc.real_name = whoami
         or (is_shell and proc.args regex '-c .*[;`] *((uname|ls|pwd|curl|wget|nc|ssh|base64)([ ;`].*)?|id *([;`].*)?)')
         or (is_shell and proc.args regex '-c (-- )?(ls( -[alh]+)*( [./]+| /(etc|home|root)/?)?|pwd|env|w|ifconfig)( 2>&1)?'))
    and not run_by_package_manager
  output: Possible command injection in a network service | server=%proc.server.program parent_command=%proc.pcmdline user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, process, mitre_initial_access, mitre_execution, mitre_discovery, T1190, T1059.004]
  overlaps: [Run shell untrusted, Web Server Spawned Shell]
  examples:
    fires:
      - {evt.type: execve, proc.name: whoami, proc.server.role: command}
      - {evt.type: execve, proc.name: sh, proc.args: '-c ping -c1 x; uname -a', proc.server.role: command}
      - {evt.type: execve, proc.name: sh, proc.args: '-c -- ls -la /', proc.server.role: command}
    quiet:
      - {evt.type: execve, proc.name: bash, proc.args: '-c id -gn shop; id -Gn shop', proc.server.role: command}
      - {evt.type: execve, proc.name: sh, proc.args: '-c uname -r', proc.server.role: command}
      - {evt.type: execve, proc.name: sh, proc.args: '-c ls -l /srv/uploads', proc.server.role: command}

# Container runtimes run a copy of themselves, so that a container can't overwrite the original.
- macro: is_runtime_copy
  condition: >
    (is_container_runtime
     or (proc.is_installed = true and proc.real_name in (runc, crun, buildah) and proc.exepath contains val(proc.real_name)))

- rule: Program run from anonymous memory
  desc: >
    A program or script was run from a memfd_create file that never touched the filesystem, or the dynamic loader was
    used to run a file descriptor. Malware uses fileless execution to evade file scanners.
    False positives: sandboxes and some just-in-time launchers. Container runtimes aren't reported.
    What to do: save /proc/PID/exe before the process exits, because it's the only copy.
  condition: >
    program_started
    and (proc.is_exe_from_memfd = true or proc.script contains 'memfd:' or (proc.exepath glob '*/ld-*.so*' and (proc.args contains /fd/ or proc.args contains /dev/std or proc.cwd endswith /fd/)))
    and not is_runtime_copy
  output: Program run from anonymous memory | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [host, container, process, mitre_defense_evasion, T1620]
  overlaps: [Fileless execution via memfd_create]
  examples:
    fires:
      - {evt.type: execve, proc.name: kworker, proc.exepath: 'memfd:kworker', proc.is_exe_from_memfd: true}
      - {evt.type: execve, proc.exepath: 'memfd:runc_cloned:/proc/self/exe', proc.is_exe_from_memfd: true, proc.pexepath: /usr/bin/bash}
      - {evt.type: execve, proc.exepath: 'memfd:runc_cloned:/proc/self/exe', proc.is_exe_from_memfd: true, proc.pexepath: /tmp/runc}
      - {evt.type: execve, proc.exepath: 'memfd:runc_cloned:/proc/self/exe', proc.is_exe_from_memfd: true, proc.pexepath: /home/ann/runc}
      - {evt.type: execve, proc.exepath: 'memfd:runc_cloned:/proc/self/exe', proc.is_exe_from_memfd: true, proc.pexepath: /var/lib/k0s/bin/runc, user.uid: 1000}
      - {evt.type: execve, proc.exepath: /usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2, proc.args: /proc/self/fd/3}
    quiet:
      - {evt.type: execve, proc.name: '6', proc.exepath: 'memfd:runc_cloned:/proc/self/exe', proc.is_exe_from_memfd: true, proc.pexepath: /usr/sbin/runc, proc.is_installed: true, proc.real_name: runc}
      - {evt.type: execve, proc.exepath: 'memfd:runc_cloned:/proc/self/exe', proc.is_exe_from_memfd: true, proc.pexepath: /var/lib/k0s/bin/runc, user.uid: 0, proc.is_installed: true, proc.real_name: runc, proc.trusted_program: /var/lib/k0s/bin/runc}
      - {evt.type: execve, proc.name: cat, proc.exepath: /usr/bin/cat, proc.is_exe_from_memfd: false}

- rule: Program run from an unlinked file
  desc: >
    A program was run from a file that had already been deleted or was created with O_TMPFILE, so file scanners can't
    find it.
    False positives: programs outside the system directories that restart themselves after an update.
    What to do: save /proc/PID/exe before the process exits, because it's the only copy.
  condition: >
    program_started and proc.is_exe_deleted = true and not proc.is_exe_from_memfd = true
    and (proc.exepath contains '/#' or runs_custom_code)
    and not is_runtime_copy
  output: Program run from an unlinked file | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, process, mitre_defense_evasion, T1620, T1070.004]
  examples:
    fires:
      - {evt.type: execve, proc.is_exe_deleted: true, proc.exepath: '/usr/lib/#4711'}
      - {evt.type: execve, proc.is_exe_deleted: true, proc.exepath: /tmp/x}
    quiet:
      - {evt.type: execve, proc.is_exe_deleted: true, proc.exepath: /usr/lib/systemd/systemd-executor}
      - {evt.type: execve, proc.is_exe_deleted: false, proc.exepath: /tmp/x}

- rule: Program run from shared memory
  desc: >
    A program or script was run from /dev/shm or /dev/mqueue. These directories are world-writable and are cleared on
    reboot, so legitimate software isn't installed there.
    False positives: some database and testing tools.
    What to do: save a copy of the file, find out which process created it, and inspect the rest of the directory.
  condition: >
    program_started
    and (proc.exepath pmatch (/dev/shm, /dev/mqueue) or proc.script pmatch (/dev/shm, /dev/mqueue)
         or (is_shell and proc.args regex '(.*(-[a-z]*c |[;&|(]) *)([.]|source) +"?/dev/(shm|mqueue)/.*')
         or (is_shell and proc.cwd startswith /dev/shm/ and proc.args regex '(.*(-[a-z]*c |[;&|(]) *)([.]|source) +"?[^/~$" ].*')
         or (proc.exepath glob '*/ld-*.so*' and (proc.args contains /dev/shm/ or proc.cwd startswith /dev/shm/)))
  output: Program run from shared memory | script=%proc.script user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_execution, mitre_defense_evasion, T1059.004, T1036.005]
  overlaps: [Execution from /dev/shm]
  examples:
    fires:
      - {evt.type: execve, proc.name: x, proc.exepath: /dev/shm/x, proc.args: ''}
      - {evt.type: execve, proc.name: x.sh, proc.exepath: /usr/bin/dash, proc.script: /dev/shm/x.sh}
      - {evt.type: execve, proc.name: bash, proc.exepath: /usr/bin/bash, proc.args: -c . /dev/shm/x.sh}
    quiet:
      - {evt.type: execve, proc.name: cat, proc.exepath: /usr/bin/cat, proc.args: /dev/shm/x.sh}
      - {evt.type: execve, proc.name: sh, proc.exepath: /usr/bin/dash, proc.args: -c rm /dev/shm/x.sh}
      - {evt.type: execve, proc.name: sh, proc.exepath: /usr/bin/dash, proc.args: -c cp -r . /dev/shm/d}
      - {evt.type: execve, proc.name: ls, proc.exepath: /usr/bin/ls, proc.args: -l /dev/shm/}
      - {evt.type: execve, proc.name: x, proc.exepath: /usr/bin/x, proc.args: ''}

# Response policies kill on this rule, so it must not read arguments, which often hold a stranger's input.
- rule: Cryptocurrency miner started
  desc: >
    A program has the name of a known cryptocurrency miner. Mining is the most common motive for attacks on clusters.
    False positives: miners that you run yourself.
    What to do: kill the process and find out how it was installed. There is often more than one miner.
  condition: program_started and (proc.name in (miner_programs) or proc.real_name in (miner_programs))
  output: Cryptocurrency miner started | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [host, container, process, mitre_impact, T1496]
  overlaps: [Detect crypto miners using the Stratum protocol, Known Cryptominer Process Executed]
  examples:
    fires:
      - {evt.type: execve, proc.name: xmrig, proc.cmdline: xmrig}
    quiet:
      - {evt.type: execve, proc.name: perl, proc.cmdline: perl search.pl xmrig cryptonight --donate-level}

- rule: Mining arguments on a command line
  desc: >
    A program was started with typical cryptocurrency mining arguments, such as a Stratum URL, a pool, a mining
    algorithm or a script named after a miner. This finds miners that were renamed.
    False positives: programs that are passed a search term or other untrusted input, so don't kill on this rule
    automatically.
    What to do: check the process's CPU usage. If it is a miner, kill it and find out how it was installed.
  condition: >
    program_started
    and (basename(proc.script) in (miner_programs)
         or proc.cmdline contains stratum+tcp or proc.cmdline contains stratum+ssl or proc.cmdline contains stratum2+tcp or proc.cmdline contains --donate-level
         or proc.cmdline contains --randomx- or proc.cmdline contains '--algo=rx' or proc.cmdline contains cryptonight or proc.cmdline contains pool.minexmr
         or proc.cmdline contains supportxmr.com or proc.cmdline contains nanopool.org or proc.cmdline contains moneroocean or proc.cmdline contains c3pool)
    and not (proc.real_name in (grep, egrep, rg, vim, vi, nano, less) and proc.is_installed = true)
  output: Mining arguments on a command line | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, process, mitre_impact, T1496]
  overlaps: [Detect crypto miners using the Stratum protocol, Known Cryptominer Process Executed]
  examples:
    fires:
      - {evt.type: execve, proc.name: java, proc.cmdline: 'java -o stratum+tcp://pool.example:3333 -u wallet -p x'}
      - {evt.type: execve, proc.name: perl, proc.cmdline: perl -e fork -- --donate-level}
    quiet:
      - {evt.type: execve, proc.name: grep, proc.is_installed: true, proc.cmdline: grep -r stratum+tcp /etc}
      - {evt.type: execve, proc.name: java, proc.cmdline: java -jar shop.jar}

# A server that lives in a temporary directory, as in a test, may keep its helpers there. Job runners routinely
# run temporary scripts, so those are left to the less severe rule for service accounts.
- rule: Program run from a temporary directory by a network service
  desc: >
    A service that accepts connections, or one of its descendants, ran a binary from a temporary directory. Attackers
    put their tools there after exploiting a service.
    False positives: applications that unpack their helpers, and build servers that you haven't declared.
    What to do: save a copy of the file, and find the request in the service's log.
  condition: >
    program_started and in_network_service and not proc.server.program pmatch (temp_directories)
    and proc.exepath pmatch (temp_directories) and not run_by_package_manager
  output: Program run from a temporary directory by a network service | server=%proc.server.program user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, process, mitre_initial_access, mitre_execution, T1190, T1105]
  examples:
    fires:
      - {evt.type: execve, proc.exepath: /tmp/x, proc.server.role: command}
    quiet:
      - {evt.type: execve, proc.exepath: /tmp/x, proc.server.role: command, user.name: jenkins, container.id: host}

- rule: Suspicious command run by a network service
  desc: >
    A service that accepts connections, or one of its descendants, ran id, printed the account list or its sudo rights,
    or ran an interactive shell or a scanner. These are an attacker's first moves after a command injection.
    False positives: web terminals, and build servers that you haven't declared.
    What to do: find the request in the service's log, review the commands that followed, and look for new files.
  condition: >
    program_started and in_network_service
    and ((proc.real_name = id and proc.args in ('', -a, id))
         or (proc.server.role = command
             and ((proc.real_name in (cat, text_filters) and (proc.args in (account_files) or proc.args endswith /etc/passwd))
                  or (is_shell and proc.args = -i) or (proc.real_name = sudo and proc.args = -l)
                  or (proc.real_name in (network_reconnaissance_tools) and proc.real_name != fping))))
    and not run_by_package_manager
  output: Suspicious command run by a network service | server=%proc.server.program parent_command=%proc.pcmdline user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_initial_access, mitre_execution, mitre_discovery, T1190, T1505.003]
  overlaps: [Web Server Spawned Suspicious Child Process]
  examples:
    fires:
      - {evt.type: execve, proc.name: head, proc.args: '-5 /etc/passwd', proc.server.role: command}
      - {evt.type: execve, proc.name: id, proc.args: '', proc.server.role: script_step}
    quiet:
      - {evt.type: execve, proc.name: whoami, proc.server.role: command}
      - {evt.type: execve, proc.name: id, proc.args: -u, proc.server.role: command}
      - {evt.type: execve, proc.name: id, proc.args: ''}

- rule: Program run from a temporary directory by a service account
  desc: >
    A service account or network service ran a program from /tmp, /var/tmp or another temporary directory. Attackers do
    this after exploiting a service. Build server accounts are excluded, because builds routinely run programs from
    these directories.
    False positives: the service's own installers and test runners.
    What to do: save a copy of the file and investigate the parent process, which is probably the one that was
    exploited.
  condition: >
    program_started and ((is_service_account and not origin.kind = login) or (is_service_command and not proc.server.program pmatch (temp_directories)))
    and (proc.exepath pmatch (temp_directories) or proc.script pmatch (temp_directories)
         or (proc.script exists and proc.args startswith /tmp/)
         or (is_shell and proc.args regex '(.*(-[a-z]*c |[;&|(]) *)([.]|source) +"?(/var)?/tmp/.*'))
    and not run_by_trusted_automation and not is_build
  output: Program run from a temporary directory by a service account | script=%proc.script user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, process, mitre_execution, T1059, T1105]
  examples:
    fires:
      - {evt.type: execve, user.uid: 33, user.shell: /bin/false, proc.name: stage2, proc.exepath: /tmp/stage2}
      - {evt.type: execve, user.uid: 33, user.shell: /bin/false, proc.name: run.sh, proc.exepath: /usr/bin/bash, proc.script: /var/tmp/run.sh}
    quiet:
      - {evt.type: execve, user.uid: 33, user.shell: /bin/false, proc.name: cat, proc.exepath: /usr/bin/cat, proc.args: /tmp/dump.sql}
      - {evt.type: execve, user.name: ann, proc.name: a.out, proc.exepath: /tmp/a.out}
      - {evt.type: execve, user.uid: 33, user.shell: /bin/false, proc.name: php, proc.exepath: /usr/bin/php8.2, proc.args: /srv/www/cron.php}

- rule: Shell escape from a utility
  desc: >
    An interactive shell was started by a utility such as awk, find or tar, or by an editor or pager running under sudo.
    Attackers use this to break out of a restricted shell or to turn a narrow sudo rule into a root shell.
    False positives: administrators opening a shell from their editor.
    What to do: check which commands the user can run with sudo, and what was run in the shell.
  condition: >
    program_started and is_shell and proc.args regex '(-c (-- )?(exec )?(/usr)?(/bin/)?(ba|da|z|k)?sh( .*)?)|(-[ip]+( |$))*'
    and (proc.pname in (awk, gawk, mawk, find, tar, zip, sed, xargs, nmap, ftp, sqlite3, mysql, psql, gdb)
         or (proc.pname in (vi, vim, view, ed, emacs, nano, less, more, pager, man, git) and proc.aname = sudo))
    and not run_by_trusted_automation
  output: Shell escape from a utility | parent_command=%proc.pcmdline user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_execution, mitre_privilege_escalation, T1059.004, T1548.003]
  examples:
    fires:
      - {evt.type: execve, proc.name: sh, proc.args: -c /bin/sh, proc.pname: awk}
    quiet:
      - {evt.type: execve, proc.name: sh, proc.args: -c date, proc.pname: awk}

- rule: Command execution via a package manager option
  desc: >
    A package manager was started with an option that runs an arbitrary command. Other rules trust a package manager's
    child processes, so attackers use these options to avoid detection or to get a shell through sudo.
    False positives: package manager wrappers.
    What to do: investigate the embedded command as if the user had typed it directly.
  condition: >
    program_started
    and ((proc.real_name in (apt, apt-get, aptitude) and proc.args icontains anyof (-invoke, pre-install-pkgs, 'dir::bin', proxy-auto-detect))
         or (proc.real_name = dpkg and proc.args contains anyof (--pre-invoke, --post-invoke, --status-logger))
         or (proc.real_name = rpm and proc.args contains anyof ('%(', 'lua:', --pipe)))
  output: Command execution via a package manager option | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_execution, mitre_defense_evasion, T1218, T1546.016]
  examples:
    fires:
      - {evt.type: execve, proc.name: apt-get, proc.args: 'update -o APT::Update::Pre-Invoke::=/bin/sh'}
    quiet:
      - {evt.type: execve, proc.name: apt-get, proc.args: install curl}

- rule: Interpreter started with an encoded payload
  desc: >
    An interpreter was started with inline code that decodes a string and executes it. Attackers do this to obscure
    their code in logs and to avoid writing a file.
    False positives: remote administration tools that pass scripts this way.
    What to do: decode the payload in the command line without running it.
  condition: >
    program_started and runs_inline_code
    and proc.args regex '.*(exec|eval|system|popen)[ (][^;]*(b64decode|decode_base64|base64_decode|decode64|fromhex|unhexlify|.base64.[)]).*'
    and not run_by_trusted_automation and not is_build
  output: Interpreter started with an encoded payload | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_execution, mitre_defense_evasion, T1027.010, T1059.006, T1140]
  examples:
    fires:
      - {evt.type: execve, proc.name: python3, proc.args: '-c import base64; exec(base64.b64decode("cGFzcw=="))'}
      - {evt.type: execve, proc.name: php, proc.args: '-r eval(base64_decode("Ow=="));'}
      - {evt.type: execve, proc.name: node, proc.args: '-e eval(Buffer.from("Ow==", "base64").toString())'}
    quiet:
      - {evt.type: execve, proc.name: python3, proc.args: '-c import base64; print(base64.b64decode("aGk="))'}
