# Privilege escalation: root access, kernel code, and access to other processes.

- rule: Escalation to root by unexpected program
  desc: >
    In a login session, a shell, interpreter or program outside the system directories changed its UID to root. This can
    indicate an exploit or an interpreter with file capabilities. sudo, su and similar system programs aren't reported.
    False positives: privileged helpers in home directories.
    What to do: identify the login user, and check the executable for capabilities (getcap) and the setuid bit.
  condition: >
    evt.type in (setuid, setreuid, setresuid) and succeeded and user.uid = 0
    and user.loginuid > 0
    and (runs_custom_code or is_interpreter or is_shell)
    and not (basename(proc.pexepath) in (sudo, su, doas, pkexec) and proc.trusted_lineage regex '.*/(sudo|su|doas|pkexec)')
    and not run_by_trusted_automation and not is_container_runtime and not run_by_image_builder
  output: Escalation to root by unexpected program | to=%evt.arg.uid effective=%evt.arg.euid user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, users, mitre_privilege_escalation, T1548.001, T1068]
  overlaps: [Non sudo setuid]
  examples:
    fires:
      - {evt.type: setuid, user.uid: 0, user.loginuid: 1000, proc.name: python3, proc.exepath: /usr/bin/python3.11, evt.arg.uid: root}
      - {evt.type: setresuid, user.uid: 0, user.loginuid: 1000, proc.name: x, proc.exepath: /home/ann/x}
      - {evt.type: setuid, user.uid: 0, user.loginuid: 1000, proc.exepath: /home/ann/x, proc.pexepath: /usr/src/mounted/sudo}
    quiet:
      - {evt.type: setresuid, user.uid: 0, user.loginuid: 1000, proc.name: sudo, proc.exepath: /usr/bin/sudo}
      - {evt.type: setuid, user.uid: 33, user.loginuid: 1000, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: setuid, user.uid: 0, user.loginuid: -1, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: setuid, user.uid: 0, user.loginuid: 1000, proc.exepath: /home/ann/x, proc.pexepath: /usr/bin/sudo, proc.trusted_lineage: /usr/bin/sudo}

- rule: Setuid bit set on a file
  desc: >
    The setuid bit was set on a file, so it runs with its owner's privileges. Attackers leave a setuid copy of a shell
    behind to keep root access.
    False positives: installers and image builds. Package managers aren't reported.
    What to do: clear the bit, and find out who has run the program.
  condition: >
    ((evt.type in (chmod, fchmod, fchmodat, fchmodat2, mknod, mknodat) and evt.arg.mode contains S_ISUID)
     or (((evt.type in (open, openat, openat2) and evt.is_open_create = true) or evt.type = creat) and evt.arg.mode glob '0[4-7]???'))
    and succeeded
    and not is_managed_change and not in_build_container
    and not (proc.real_name in (file_tree_tools) and is_system_program and is_backup_or_audit)
  output: Setuid bit set on a file | file=%evt.arg.filename created=%fs.path.written descriptor=%fd.name mode=%evt.arg.mode user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, users, mitre_privilege_escalation, mitre_persistence, T1548.001]
  overlaps: [Set Setuid or Setgid bit]
  examples:
    fires:
      - {evt.type: fchmodat, evt.arg.filename: /tmp/sh, evt.arg.mode: S_IXOTH|S_IROTH|S_IXUSR|S_ISUID, proc.name: chmod}
      - {evt.type: openat, evt.is_open_create: true, evt.arg.mode: '04755', proc.name: x}
      - {evt.type: mknodat, evt.arg.mode: S_IXUSR|S_ISUID, proc.name: x}
      - {evt.type: fchmodat2, evt.arg.mode: S_IXUSR|S_ISUID, proc.name: x}
    quiet:
      - {evt.type: fchmodat, evt.arg.filename: /tmp/sh, evt.arg.mode: S_IXOTH|S_IROTH|S_IXUSR, proc.name: chmod}
      - {evt.type: fchmod, evt.arg.mode: S_ISUID|S_IXUSR, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_create: true, evt.arg.mode: '0755', proc.name: x}

- rule: Setgid bit set on a file
  desc: >
    The setgid bit was set on a file, so it runs with the privileges of its group, such as shadow. The bit is harmless
    on a directory, but the rule can't distinguish directories from files.
    False positives: shared team directories.
    What to do: if the path is a program, clear the bit and find out who has run it.
  condition: >
    evt.type in (chmod, fchmod, fchmodat, fchmodat2) and succeeded and evt.arg.mode contains S_ISGID
    and (is_interpreter or runs_custom_code or (proc.real_name = chmod and not proc.args regex '(.* )?(-[a-z]*R|--recursive).*'))
    and not origin.kind in (service, job)
    and not is_managed_change and not is_entrypoint and not in_build_container
  output: Setgid bit set on a file | file=%fs.path.name mode=%evt.arg.mode user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, users, mitre_privilege_escalation, T1548.001]
  overlaps: [Set Setuid or Setgid bit]
  examples:
    fires:
      - {evt.type: fchmodat, evt.arg.mode: S_ISGID|S_IXGRP, proc.name: chmod, proc.args: g+s /tmp/x, proc.exepath: /usr/bin/chmod}
    quiet:
      - {evt.type: chmod, evt.arg.mode: S_ISGID|S_IXGRP, proc.name: git, proc.exepath: /usr/bin/git}

- rule: Capabilities set on a file
  desc: >
    Capabilities were set on a file. Anyone who runs the file gets some of root's privileges, with no setuid bit to give
    it away.
    False positives: administrators allowing a server to bind to a privileged port.
    What to do: list the capabilities with getcap. If they aren't needed, remove them with setcap -r.
  condition: >
    evt.type in (setxattr, lsetxattr, fsetxattr, setxattrat) and succeeded and evt.arg.name = security.capability
    and not (proc.real_name = setcap and is_system_program and proc.args regex 'cap_net_bind_service[=+][+eip]+ [^ ]+')
    and not is_managed_change and not in_build_container
  output: Capabilities set on a file | file=%fs.path.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, users, mitre_privilege_escalation, mitre_persistence, T1548.001]
  examples:
    fires:
      - {evt.type: fsetxattr, evt.arg.name: security.capability, proc.name: setcap}
    quiet:
      - {evt.type: fsetxattr, evt.arg.name: user.checksum, proc.name: rsync}

- rule: Search for privileged programs
  desc: >
    A command searched for setuid or setgid files, or for files with capabilities. Attackers do this to find a way to
    become root.
    False positives: security audits.
    What to do: identify the login user, and check whether any programs that the search found were run afterward.
  condition: >
    program_started
    and ((proc.real_name = find and proc.args regex '.*-perm [-/+]?(0?[246][0-7]{3}|[aug]*[=+]s)([, ].*)?') or (proc.real_name = getcap and proc.args startswith -r))
    and not run_by_maintenance_script and not run_by_trusted_automation and not is_backup_or_audit
  output: Search for privileged programs | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_discovery, mitre_privilege_escalation, T1083, T1548.001]
  examples:
    fires:
      - {evt.type: execve, proc.name: find, proc.args: / -perm -4000 -type f}
      - {evt.type: execve, proc.name: find, proc.args: '/ -perm /u=s,g=s'}
    quiet:
      - {evt.type: execve, proc.name: find, proc.args: /srv -perm 644}

- rule: Kernel module loaded from a container
  desc: >
    A process in a container tried to load a kernel module. Modules have full access to the kernel, so once one is
    loaded, nothing that the node reports can be trusted.
    False positives: driver containers.
    What to do: if the call succeeded, remove the node from the cluster and reimage it.
  condition: evt.type in (init_module, finit_module) and in_container and not (is_infrastructure and proc.real_name = modprobe)
  output: Kernel module loaded from a container | result=%evt.res descriptor=%fd.name arguments=%evt.arg.uargs user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [container, process, mitre_persistence, mitre_privilege_escalation, T1547.006, T1611]
  overlaps: [Linux Kernel Module Injection Detected]
  examples:
    fires:
      - {evt.type: finit_module, proc.name: insmod, container.id: 0123456789ab}
      - {evt.type: init_module, evt.failed: true, proc.name: x, container.id: 0123456789ab}
      - {evt.type: finit_module, proc.name: insmod, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}
    quiet:
      - {evt.type: finit_module, proc.name: modprobe, proc.exepath: /usr/bin/kmod, container.id: host}
      - {evt.type: finit_module, proc.name: modprobe, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}

- rule: Kernel module loaded by unexpected program
  desc: >
    A kernel module was loaded on the host by something other than udev, systemd or modprobe. Rootkits are typically
    loaded with insmod or a custom loader.
    False positives: driver installers, and developers testing modules.
    What to do: compare /proc/modules with the modules in the kernel package. If the new module isn't listed in
    /proc/modules, it's hiding itself.
  condition: >
    evt.type in (init_module, finit_module) and succeeded and not in_container
    and not (proc.real_name in (modprobe, kmod, systemd, systemd-udevd, systemd-modules, udevadm, udevd, dracut, dkms, weak-modules) and is_system_program)
    and not run_by_trusted_automation
  output: Kernel module loaded by unexpected program | descriptor=%fd.name arguments=%evt.arg.uargs user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, process, mitre_persistence, mitre_defense_evasion, T1547.006, T1014]
  examples:
    fires:
      - {evt.type: finit_module, proc.name: insmod, proc.exepath: /usr/bin/kmod, container.id: host}
      - {evt.type: init_module, proc.name: modprobe, proc.exepath: /tmp/modprobe, container.id: host}
    quiet:
      - {evt.type: finit_module, proc.name: modprobe, proc.exepath: /usr/bin/kmod, container.id: host, proc.is_installed: true}
      - {evt.type: finit_module, evt.failed: true, proc.name: insmod, proc.exepath: /usr/bin/kmod, container.id: host}

- rule: Kernel helper file written by unexpected program
  desc: >
    A host process opened core_pattern, modprobe or a similar file for writing. These files name a program that the
    kernel runs as root. Attackers use them to regain root access without installing a service or scheduled job.
    False positives: crash reporters and tuning scripts.
    What to do: read the file, and inspect the program that it names.
  condition: >
    file_opened_for_writing and not in_container and fd.name in (kernel_helper_files)
    and not (proc.real_name in (systemd, systemd-sysctl, systemd-coredum, systemd-binfmt, systemd-executo, sysctl, apport, abrt-install-cc, kdumpctl, update-binfmts) and is_system_program)
    and not run_by_trusted_automation
    and not is_container_runtime
  output: Kernel helper file written by unexpected program | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, filesystem, mitre_persistence, mitre_privilege_escalation, T1547, T1068]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: bash, proc.exepath: /usr/bin/bash, container.id: host}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: systemd-sysctl, proc.exepath: /usr/lib/systemd/systemd-sysctl, container.id: host, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: cat, proc.exepath: /usr/bin/cat, container.id: host}

- rule: Program started with unexplained privileges
  desc: >
    A process gained capabilities that can't be explained by its executable (setuid bit or file capabilities) or by any
    system call. This points to a kernel exploit.
    False positives: legitimate privilege changes that the agent missed because it dropped events. Dropped events raise
    a separate alert.
    What to do: treat the host as compromised. Investigate the parent processes and save copies of their executables.
  condition: >
    program_started and proc.has_unexplained_privileges = true
  output: Program started with unexplained privileges | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [host, container, process, mitre_privilege_escalation, T1068]
  examples:
    fires:
      - {evt.type: execve, proc.has_unexplained_privileges: true, user.uid: 0, proc.name: sh, proc.exepath: /usr/bin/dash}
    quiet:
      - {evt.type: execve, proc.has_unexplained_privileges: false, user.uid: 0, proc.name: sudo, proc.exepath: /usr/bin/sudo}

- list: bpf_programs
  items: [
    tiercel-agent, falco, sysdig, tetragon, tracee, kubearmor, pixie, bpftrace, bpftool, bcc, perf, systemd, systemd-network, systemd-executo, systemd-udevd, udevadm, cilium, cilium-agent,
    cilium-cni, calico-node, felix, kube-proxy, runc, crun, containerd-shim, conmon, podman, dockerd, lxc-start, lxd, incusd, tc, ip, iptables, xtables-nft-mul, nft, suricata, tcpdump, dumpcap,
    datadog-agent, system-probe, otel-ebpf, parca-agent, pyroscope, beyla, elastic-agent, auditbeat, packetbeat, firewalld, tuned, chronyd, ping
    ]

- rule: BPF program loaded by unexpected program
  desc: >
    A process that isn't known to use BPF loaded a BPF program into the kernel. Attackers use BPF to log keystrokes,
    capture packets, hide files, and create backdoors that need no open port.
    False positives: new monitoring and network agents. Add them to bpf_programs, or add an exception.
    What to do: run "bpftool prog show" to see the program, its type and the process using it.
  condition: >
    evt.type = bpf and succeeded and evt.arg.cmd contains BPF_PROG_LOAD
    and not (proc.real_name in (bpf_programs) and (is_system_program or is_agent))
    and not is_container_runtime
    and not is_infrastructure
  output: BPF program loaded by unexpected program | command=%evt.arg.cmd user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_persistence, mitre_defense_evasion, mitre_credential_access, T1014, T1205.002]
  overlaps: [BPF Program Not Profiled]
  examples:
    fires:
      - {evt.type: bpf, evt.arg.cmd: BPF_PROG_LOAD, proc.name: kswapd1, proc.exepath: /var/tmp/kswapd1}
    quiet:
      - {evt.type: bpf, evt.arg.cmd: BPF_MAP_CREATE, proc.name: kswapd1, proc.exepath: /var/tmp/kswapd1}
      - {evt.type: bpf, evt.arg.cmd: BPF_PROG_LOAD, proc.name: systemd, proc.exepath: /usr/lib/systemd/systemd, proc.is_installed: true}

- rule: Process traced by unexpected program
  desc: >
    A process used ptrace to attach to another process or to modify its memory or registers. This lets it read the
    target's secrets and run code as the target.
    False positives: debuggers installed outside the system directories.
    What to do: check what the target process has done since the alert.
  condition: >
    evt.type = ptrace and succeeded
    and (evt.arg.request contains PTRACE_ATTACH or evt.arg.request contains PTRACE_SEIZE or evt.arg.request contains PTRACE_POKETEXT or evt.arg.request contains PTRACE_POKEDATA
         or evt.arg.request contains PTRACE_POKEUSR or evt.arg.request contains PTRACE_SETREGS or evt.arg.request contains PTRACE_SETREGSET)
    and not (proc.real_name in (debuggers) and is_system_program)
  output: Process traced by unexpected program | request=%evt.arg.request target=%evt.arg.pid user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_privilege_escalation, mitre_defense_evasion, mitre_credential_access, T1055.008]
  overlaps: [PTRACE attached to process]
  examples:
    fires:
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, evt.arg.pid: sshd, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: ptrace, evt.arg.request: PTRACE_SEIZE, proc.name: gdb, proc.exepath: /tmp/gdb}
    quiet:
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, proc.name: gdb, proc.exepath: /usr/bin/gdb, proc.is_installed: true}
      - {evt.type: ptrace, evt.arg.request: PTRACE_TRACEME, proc.name: python3, proc.exepath: /usr/bin/python3.11}

- rule: Debugger attached to a running process
  desc: >
    A debugger or tracer attached to a process that it didn't start. It can read the target's memory, including
    passwords and keys.
    False positives: engineers debugging a service.
    What to do: check who is logged in and whether a memory dump was written. If in doubt, treat the target's secrets as
    compromised.
  condition: >
    evt.type = ptrace and succeeded and proc.real_name in (gdb, gdbserver, lldb-server, strace, ltrace)
    and (evt.arg.request contains PTRACE_ATTACH or (evt.arg.request contains PTRACE_SEIZE and not evt.is_tracing_fork = true))
  output: Debugger attached to a running process | target=%evt.arg.pid user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, process, mitre_credential_access, T1003.007]
  overlaps: [PTRACE attached to process]
  examples:
    fires:
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, proc.name: gdb}
      - {evt.type: ptrace, evt.arg.request: PTRACE_SEIZE, proc.name: strace, evt.is_tracing_fork: false}
    quiet:
      - {evt.type: ptrace, evt.arg.request: PTRACE_SEIZE, proc.name: strace, evt.is_tracing_fork: true}

- rule: Process memory injection
  desc: >
    A process wrote to another process's memory with process_vm_writev, or opened /proc/PID/mem for writing. Attackers
    use this to inject code without calling ptrace or dropping a file.
    False positives: debuggers, checkpointing tools and virtual machine monitors.
    What to do: dump the target process's memory before it exits.
  condition: >
    ((evt.type = process_vm_writev and succeeded) or (file_opened_for_writing and fd.name glob '/proc/[0-9]*/mem'))
    and not (proc.real_name in (debuggers) and is_system_program)
    and not (is_container_runtime and not in_container)
  output: Process memory injection | target=%evt.arg.pid file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_privilege_escalation, mitre_defense_evasion, T1055.009]
  examples:
    fires:
      - {evt.type: process_vm_writev, proc.name: inject, proc.exepath: /tmp/inject}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/812/mem, proc.name: dd, proc.exepath: /usr/bin/dd}
    quiet:
      - {evt.type: process_vm_writev, proc.name: gdb, proc.exepath: /usr/bin/gdb, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/812/mem, proc.name: gdb, proc.exepath: /usr/bin/gdb}

- rule: File descriptor copied from another process
  desc: >
    A process used pidfd_getfd to duplicate another process's open file or connection. This lets it hijack a session or
    read files that it has no permission to open.
    False positives: debuggers, checkpointing tools and some service managers.
    What to do: inspect the descriptor in the calling process's /proc/PID/fd, and terminate any affected sessions.
  condition: >
    evt.type = pidfd_getfd and succeeded
    and not (is_system_program and (proc.real_name in (debuggers) or (proc.real_name in (systemd, systemd-executo) and proc.trusted_program exists)))
    and not is_container_runtime
  output: File descriptor copied from another process | number=%evt.arg.target_fd user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_credential_access, mitre_defense_evasion, T1055, T1563]
  examples:
    fires:
      - {evt.type: pidfd_getfd, proc.name: take, proc.exepath: /home/ann/take}
    quiet:
      - {evt.type: pidfd_getfd, proc.name: criu, proc.exepath: /usr/sbin/criu, proc.is_installed: true}
      - {evt.type: pidfd_getfd, evt.failed: true, proc.name: take, proc.exepath: /home/ann/take}

- list: rare_socket_families
  items: [AF_ALG, AF_RDS, AF_TIPC, AF_RXRPC, AF_NFC, AF_CAIF, AF_PHONET, AF_ISDN, AF_IRDA, AF_ECONET, AF_ATMPVC, AF_ATMSVC, AF_PPPOX, AF_LLC, AF_KEY]

- rule: Socket type associated with kernel exploits opened
  desc: >
    A process asked for a socket in a family that servers rarely use, such as AF_ALG, AF_RDS or AF_TIPC. Exploits use
    these to reach vulnerable kernel code, which the kernel loads on demand. Failed attempts are reported too.
    False positives: IPsec, disk encryption and FIPS tools that run unprivileged or in a container.
    What to do: check whether the process or its children became root, and block the kernel module if nothing needs it.
  condition: >
    evt.type = socket and evt.arg.domain in (rare_socket_families)
    and not (is_trusted_program and not is_interpreter and not in_container) and not run_by_trusted_automation and not is_container_runtime
  output: Socket type associated with kernel exploits opened | domain=%evt.arg.domain result=%evt.res user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, network, mitre_privilege_escalation, T1068]
  examples:
    fires:
      - {evt.type: socket, evt.arg.domain: AF_ALG, proc.name: python3}
      - {evt.type: socket, evt.arg.domain: AF_RDS, evt.failed: true, proc.name: exploit}
    quiet:
      - {evt.type: socket, evt.arg.domain: AF_NETLINK, proc.name: python3}
      - {evt.type: socket, evt.arg.domain: AF_ALG, proc.name: cryptsetup, proc.exepath: /usr/sbin/cryptsetup, proc.is_installed: true, proc.trusted_program: /usr/sbin/cryptsetup}

- rule: Unprivileged use of userfaultfd
  desc: >
    A non-root process created a userfaultfd. This lets it stall the kernel in the middle of copying data, which makes
    race conditions easier to exploit.
    False positives: virtual machine monitors, checkpointing tools and some garbage collectors.
    What to do: look for child processes running as root, and check whether vm.unprivileged_userfaultfd needs to be
    enabled.
  condition: >
    evt.type = userfaultfd and succeeded and user.uid != 0
    and not (proc.real_name in (qemu-system-x86, qemu-kvm, firecracker, cloud-hyperviso, criu, java) and is_system_program)
  output: Unprivileged use of userfaultfd | flags=%evt.arg.flags user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_privilege_escalation, T1068]
  overlaps: [Unprivileged Delegation of Page Faults Handling to a Userspace Process]
  examples:
    fires:
      - {evt.type: userfaultfd, user.uid: 1000, proc.name: poc, proc.exepath: /home/ann/poc}
    quiet:
      - {evt.type: userfaultfd, user.uid: 0, proc.name: poc, proc.exepath: /root/poc}
      - {evt.type: userfaultfd, user.uid: 107, proc.name: qemu-system-x86, proc.exepath: /usr/bin/qemu-system-x86_64, proc.is_installed: true}

- list: io_uring_programs
  items: [
    qemu-system-x86, qemu-kvm, firecracker, cloud-hyperviso, node, nodejs, nginx, mariadbd, mysqld, postgres, redis-server, valkey-server, scylla, redpanda, ceph-osd, crimson-osd, fio, tigerbeetle,
    rocksdb, clickhouse-serv, samba, smbd, systemd, plocate, updatedb, updatedb.plocat, tokio-runtime-w, envoy, haproxy, cp
    ]

- rule: io_uring created by unexpected program
  desc: >
    A program that isn't known to use io_uring created an io_uring instance. io_uring gives access to files and
    connections without the usual system calls, which is a blind spot for many monitoring tools.
    False positives: databases and language runtimes. Add them to io_uring_programs, or add an exception.
    What to do: look for other alerts from the same process. On its own, this alert is a weak signal.
  condition: >
    evt.type = io_uring_setup and succeeded
    and (in_container or runs_custom_code)
    and not proc.name in (io_uring_programs)
  output: io_uring created by unexpected program | entries=%evt.arg.entries flags=%evt.arg.flags user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: INFORMATIONAL
  tags: [host, container, process, mitre_defense_evasion, T1562]
  examples:
    fires:
      - {evt.type: io_uring_setup, proc.name: curing, proc.exepath: /tmp/curing, container.id: host}
      - {evt.type: io_uring_setup, proc.name: tool, proc.exepath: /usr/bin/tool, container.id: 0123456789ab}
    quiet:
      - {evt.type: io_uring_setup, proc.name: postgres, proc.exepath: /usr/lib/postgresql/18/bin/postgres, container.id: 0123456789ab}
      - {evt.type: io_uring_setup, proc.name: fio, proc.exepath: /usr/bin/fio, container.id: host}
