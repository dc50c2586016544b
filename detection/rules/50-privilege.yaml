# Privilege escalation: root access, kernel code, and access to other processes.

- rule: Became root through an unexpected program
  desc: >
    A process of a login session changed its user ID to root while it was running a shell, an interpreter or a program
    outside the system directories. sudo, su and similar system programs are not reported. Possible causes are an
    exploit, or an interpreter with capabilities.
    False positives: privileged helpers in home directories.
    What to do: check the login user, and the executable for capabilities (getcap) and the setuid bit.
  condition: >
    evt.type in (setuid, setreuid, setresuid) and succeeded and user.uid = 0
    and user.loginuid > 0
    and (not run_from_system_directory or is_interpreter or is_shell)
    and not proc.pname in (sudo, su, doas, pkexec)
    and not run_by_administration
  output: Became root through an unexpected program | to=%evt.arg.uid effective=%evt.arg.euid user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, users, mitre_privilege_escalation, T1548.001, T1068]
  twins: [Non sudo setuid]
  examples:
    fires:
      - {evt.type: setuid, user.uid: 0, user.loginuid: 1000, proc.name: python3, proc.exepath: /usr/bin/python3.11, evt.arg.uid: root}
      - {evt.type: setresuid, user.uid: 0, user.loginuid: 1000, proc.name: x, proc.exepath: /home/ann/x}
    quiet:
      - {evt.type: setresuid, user.uid: 0, user.loginuid: 1000, proc.name: sudo, proc.exepath: /usr/bin/sudo}
      - {evt.type: setuid, user.uid: 33, user.loginuid: 1000, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: setuid, user.uid: 0, user.loginuid: -1, proc.name: python3, proc.exepath: /usr/bin/python3.11}

- rule: Setuid bit set on a file
  desc: >
    The setuid bit of a file was set: the program runs with the permissions of the file's owner. Attackers keep root
    access with a copy of a shell that has this bit.
    False positives: installers and image builds. Packages are not reported.
    What to do: remove the bit and find out which users have started the program.
  condition: >
    ((evt.type in (chmod, fchmod, fchmodat, fchmodat2, mknod, mknodat) and evt.arg.mode contains S_ISUID)
     or (((evt.type in (open, openat, openat2) and evt.is_open_create = true) or evt.type = creat) and evt.arg.mode glob '0[4-7]???'))
    and succeeded
    and not run_by_administration
    and not is_container_runtime
  output: Setuid bit set on a file | file=%evt.arg.filename created=%fs.path.written descriptor=%fd.name mode=%evt.arg.mode user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, users, mitre_privilege_escalation, mitre_persistence, T1548.001]
  twins: [Set Setuid or Setgid bit]
  examples:
    fires:
      - {evt.type: fchmodat, evt.arg.filename: /tmp/sh, evt.arg.mode: S_IXOTH|S_IROTH|S_IXUSR|S_ISUID, proc.name: chmod}
      - {evt.type: openat, evt.is_open_create: true, evt.arg.mode: '04755', proc.name: x}
      - {evt.type: mknodat, evt.arg.mode: S_IXUSR|S_ISUID, proc.name: x}
      - {evt.type: fchmodat2, evt.arg.mode: S_IXUSR|S_ISUID, proc.name: x}
    quiet:
      - {evt.type: fchmodat, evt.arg.filename: /tmp/sh, evt.arg.mode: S_IXOTH|S_IROTH|S_IXUSR, proc.name: chmod}
      - {evt.type: fchmod, evt.arg.mode: S_ISUID|S_IXUSR, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_create: true, evt.arg.mode: '0755', proc.name: x}

- rule: Setgid bit set on a file
  desc: >
    The setgid bit was set: a program then runs with the group of its file, such as shadow. The call does not show
    whether the path is a directory, where the bit is harmless.
    False positives: directories that a team shares.
    What to do: if the path is a program, remove the bit and find out who has started it.
  condition: >
    evt.type in (chmod, fchmod, fchmodat, fchmodat2) and succeeded and evt.arg.mode contains S_ISGID
    and (is_interpreter or not run_from_system_directory or (proc.name = chmod and not proc.args regex '(.* )?(-[a-z]*R|--recursive).*'))
    and not origin.kind in (service, job)
    and not run_by_administration and not is_container_runtime and not run_by_image_builder and not container_is_starting
  output: Setgid bit set on a file | file=%fs.path.name mode=%evt.arg.mode user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, users, mitre_privilege_escalation, T1548.001]
  twins: [Set Setuid or Setgid bit]
  examples:
    fires:
      - {evt.type: fchmodat, evt.arg.mode: S_ISGID|S_IXGRP, proc.name: chmod, proc.args: g+s /tmp/x, proc.exepath: /usr/bin/chmod}
    quiet:
      - {evt.type: chmod, evt.arg.mode: S_ISGID|S_IXGRP, proc.name: git, proc.exepath: /usr/bin/git}

- rule: Capabilities set on a file
  desc: >
    A file was given capabilities. Whoever starts it has these parts of the rights of root, and no setuid bit shows it.
    False positives: administrators who let a server bind a low port.
    What to do: show the capabilities with getcap. Remove them with setcap -r if they are not needed.
  condition: >
    evt.type in (setxattr, lsetxattr, fsetxattr, setxattrat) and succeeded and evt.arg.name = security.capability
    and not (proc.name = setcap and proc.args regex 'cap_net_bind_service[=+][+eip]+ [^ ]+')
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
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
    Somebody searched for files with the setuid bit, the setgid bit or capabilities. Attackers look there for a way to
    become root.
    False positives: audits.
    What to do: check the login user, and which of the found programs were started afterwards.
  condition: >
    program_started
    and ((proc.name = find and proc.args regex '.*-perm [-/+]?(0?[246][0-7]{3}|[aug]*[=+]s)([, ].*)?') or (proc.name = getcap and proc.args startswith -r))
    and not proc.aprogram glob '/usr/lib*/postfix/*postfix-script'
    and not run_by_administration and not is_backup_or_audit
  output: Search for privileged programs | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, process, mitre_discovery, mitre_privilege_escalation, T1083, T1548.001]
  examples:
    fires:
      - {evt.type: execve, proc.name: find, proc.args: / -perm -4000 -type f}
      - {evt.type: execve, proc.name: find, proc.args: '/ -perm /u=s,g=s'}
    quiet:
      - {evt.type: execve, proc.name: find, proc.args: /srv -perm 644}

- rule: Kernel module loaded from a container
  desc: >
    A process in a container tried to load a kernel module. A module has full access to the kernel, so no data from the
    node can be trusted afterwards.
    False positives: driver containers.
    What to do: if the call succeeded, remove the node from the cluster and reinstall it.
  condition: evt.type in (init_module, finit_module) and in_container
  output: Kernel module loaded from a container | result=%evt.res descriptor=%fd.name arguments=%evt.arg.uargs user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [container, process, mitre_persistence, mitre_privilege_escalation, T1547.006, T1611]
  twins: [Linux Kernel Module Injection Detected]
  examples:
    fires:
      - {evt.type: finit_module, proc.name: insmod, container.id: 0123456789ab}
      - {evt.type: init_module, evt.failed: true, proc.name: x, container.id: 0123456789ab}
    quiet:
      - {evt.type: finit_module, proc.name: modprobe, proc.exepath: /usr/bin/kmod, container.id: host}

- rule: Kernel module loaded by unexpected program
  desc: >
    A kernel module was loaded on the host by a program other than udev, systemd or modprobe. Rootkits are loaded with
    insmod or with their own loader.
    False positives: driver installers and developers who test modules.
    What to do: compare /proc/modules with the modules of the kernel package. If the module is missing in /proc/modules,
    it is hiding itself.
  condition: >
    evt.type in (init_module, finit_module) and succeeded and not in_container
    and not (proc.name in (modprobe, kmod, systemd, systemd-udevd, systemd-modules, '(udev-worker)', udevd, dracut, dkms, weak-modules) and is_genuine)
    and not run_by_administration
  output: Kernel module loaded by unexpected program | descriptor=%fd.name arguments=%evt.arg.uargs user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, process, mitre_persistence, mitre_defense_evasion, T1547.006, T1014]
  examples:
    fires:
      - {evt.type: finit_module, proc.name: insmod, proc.exepath: /usr/bin/kmod, container.id: host}
      - {evt.type: init_module, proc.name: modprobe, proc.exepath: /tmp/modprobe, container.id: host}
    quiet:
      - {evt.type: finit_module, proc.name: modprobe, proc.exepath: /usr/bin/kmod, container.id: host}
      - {evt.type: finit_module, evt.failed: true, proc.name: insmod, proc.exepath: /usr/bin/kmod, container.id: host}

- rule: Kernel helper file written by unexpected program
  desc: >
    core_pattern, modprobe or a similar file was opened for writing on the host. These files contain the path of a
    program that the kernel runs as root. Attackers use them to regain root access without a service or a scheduled job.
    False positives: crash reporters and tuning scripts.
    What to do: check the content of the file and the program that it refers to.
  condition: >
    file_opened_to_write and not in_container and fd.name in (kernel_helper_files)
    and not (proc.name in (systemd, systemd-sysctl, systemd-coredum, systemd-binfmt, systemd-executo, sysctl, apport, abrt-install-cc, kdumpctl, update-binfmts) and is_genuine)
    and not run_by_administration
    and not is_container_runtime
  output: Kernel helper file written by unexpected program | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, filesystem, mitre_persistence, mitre_privilege_escalation, T1547, T1068]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: bash, proc.exepath: /usr/bin/bash, container.id: host}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: systemd-sysctl, proc.exepath: /usr/lib/systemd/systemd-sysctl, container.id: host}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: cat, proc.exepath: /usr/bin/cat, container.id: host}

- rule: Program started with unexplained privileges
  desc: >
    A process has capabilities that it did not have before, and neither the executable (setuid, capabilities) nor a
    system call can have granted them. This indicates that a kernel vulnerability was exploited.
    False positives: possible directly after dropped events, which cause an alert of their own.
    What to do: treat the host as compromised. Check the parent processes and keep copies of their executables.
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
    A program that is not known to use BPF loaded a BPF program into the kernel. Attackers use BPF to record keystrokes
    and packets, to hide files and to create backdoors without an open port.
    False positives: new monitoring and network agents. Append them to bpf_programs, or add an exception.
    What to do: run "bpftool prog show" to list the program, its type and the process that uses it.
  condition: >
    evt.type = bpf and succeeded and evt.arg.cmd contains BPF_PROG_LOAD
    and not (proc.name in (bpf_programs) and (is_genuine or is_agent))
    and not is_container_runtime
  output: BPF program loaded by unexpected program | command=%evt.arg.cmd user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_persistence, mitre_defense_evasion, mitre_credential_access, T1014, T1205.002]
  twins: [BPF Program Not Profiled]
  examples:
    fires:
      - {evt.type: bpf, evt.arg.cmd: BPF_PROG_LOAD, proc.name: kswapd1, proc.exepath: /var/tmp/kswapd1}
    quiet:
      - {evt.type: bpf, evt.arg.cmd: BPF_MAP_CREATE, proc.name: kswapd1, proc.exepath: /var/tmp/kswapd1}
      - {evt.type: bpf, evt.arg.cmd: BPF_PROG_LOAD, proc.name: systemd, proc.exepath: /usr/lib/systemd/systemd}

- rule: Process attached with ptrace
  desc: >
    A process attached to another process with ptrace, or changed its memory or registers. This gives access to its
    secrets and allows the execution of code in its name.
    False positives: debuggers outside the system directories.
    What to do: check what the traced process has done since then.
  condition: >
    evt.type = ptrace and succeeded
    and (evt.arg.request contains PTRACE_ATTACH or evt.arg.request contains PTRACE_SEIZE or evt.arg.request contains PTRACE_POKETEXT or evt.arg.request contains PTRACE_POKEDATA
         or evt.arg.request contains PTRACE_POKEUSR or evt.arg.request contains PTRACE_SETREGS or evt.arg.request contains PTRACE_SETREGSET)
    and not (proc.name in (debuggers) and is_genuine)
  output: Process attached with ptrace | request=%evt.arg.request victim=%evt.arg.pid user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_privilege_escalation, mitre_defense_evasion, mitre_credential_access, T1055.008]
  twins: [PTRACE attached to process]
  examples:
    fires:
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, evt.arg.pid: sshd, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: ptrace, evt.arg.request: PTRACE_SEIZE, proc.name: gdb, proc.exepath: /tmp/gdb}
    quiet:
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, proc.name: gdb, proc.exepath: /usr/bin/gdb}
      - {evt.type: ptrace, evt.arg.request: PTRACE_TRACEME, proc.name: python3, proc.exepath: /usr/bin/python3.11}

- rule: Debugger attached to a running process
  desc: >
    A debugger or tracer attached to a process that it has not started. It can read the memory of that process, with its
    passwords and keys.
    False positives: people who debug a service.
    What to do: check who is logged in, and whether a dump was written. If in doubt, treat the secrets of the process as
    known.
  condition: >
    evt.type = ptrace and succeeded and proc.name in (gdb, gdbserver, lldb-server, strace, ltrace)
    and (evt.arg.request contains PTRACE_ATTACH or (evt.arg.request contains PTRACE_SEIZE and proc.args regex '(.* )?(-[a-z]*p|--attach).*'))
  output: Debugger attached to a running process | victim=%evt.arg.pid user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, process, mitre_credential_access, T1003.007]
  twins: [PTRACE attached to process]
  examples:
    fires:
      - {evt.type: ptrace, evt.arg.request: PTRACE_ATTACH, proc.name: gdb}
    quiet:
      - {evt.type: ptrace, evt.arg.request: PTRACE_SEIZE, proc.name: strace, proc.args: ls}

- rule: Memory of another process written
  desc: >
    A process wrote to the memory of another one with process_vm_writev or opened /proc/PID/mem for writing. Attackers
    use this to inject code without ptrace and without files.
    False positives: debuggers, checkpoint tools and virtual machine monitors.
    What to do: create a memory dump of the target process before it exits.
  condition: >
    ((evt.type = process_vm_writev and succeeded) or (file_opened_to_write and fd.name glob '/proc/[0-9]*/mem'))
    and not (proc.name in (debuggers) and is_genuine)
    and not (is_container_runtime and not in_container)
  output: Memory of another process written | victim=%evt.arg.pid file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_privilege_escalation, mitre_defense_evasion, T1055.009]
  examples:
    fires:
      - {evt.type: process_vm_writev, proc.name: inject, proc.exepath: /tmp/inject}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/812/mem, proc.name: dd, proc.exepath: /usr/bin/dd}
    quiet:
      - {evt.type: process_vm_writev, proc.name: gdb, proc.exepath: /usr/bin/gdb}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/812/mem, proc.name: gdb, proc.exepath: /usr/bin/gdb}

- rule: Descriptor taken from another process
  desc: >
    A process copied an open file or connection of another process with pidfd_getfd. It can take over a session of that
    process, or read files for which it has no permission.
    False positives: debuggers, checkpoint tools and some service managers.
    What to do: check the descriptor in /proc/PID/fd of the process that copied it, and terminate affected sessions.
  condition: >
    evt.type = pidfd_getfd and succeeded
    and not (proc.name in (debuggers) and is_genuine)
    and not (proc.name in (systemd, systemd-executo) and is_genuine)
    and not is_container_runtime
  output: Descriptor taken from another process | number=%evt.arg.target_fd user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_credential_access, mitre_defense_evasion, T1055, T1563]
  examples:
    fires:
      - {evt.type: pidfd_getfd, proc.name: take, proc.exepath: /home/ann/take}
    quiet:
      - {evt.type: pidfd_getfd, proc.name: criu, proc.exepath: /usr/sbin/criu}
      - {evt.type: pidfd_getfd, evt.failed: true, proc.name: take, proc.exepath: /home/ann/take}

- rule: Page faults handled by an unprivileged program
  desc: >
    A process without root permissions created a userfaultfd. It can delay the kernel while it copies data, which makes
    race conditions easier to exploit.
    False positives: virtual machine monitors, checkpoint tools and some garbage collectors.
    What to do: check whether vm.unprivileged_userfaultfd must be enabled, and whether the process has child processes
    that run as root.
  condition: >
    evt.type = userfaultfd and succeeded and user.uid != 0
    and not (proc.name in (qemu-system-x86, qemu-kvm, firecracker, cloud-hyperviso, criu, java) and is_genuine)
  output: Page faults handled by an unprivileged program | flags=%evt.arg.flags user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_privilege_escalation, T1068]
  twins: [Unprivileged Delegation of Page Faults Handling to a Userspace Process]
  examples:
    fires:
      - {evt.type: userfaultfd, user.uid: 1000, proc.name: poc, proc.exepath: /home/ann/poc}
    quiet:
      - {evt.type: userfaultfd, user.uid: 0, proc.name: poc, proc.exepath: /root/poc}
      - {evt.type: userfaultfd, user.uid: 107, proc.name: qemu-system-x86, proc.exepath: /usr/bin/qemu-system-x86_64}

- list: io_uring_programs
  items: [
    qemu-system-x86, qemu-kvm, firecracker, cloud-hyperviso, node, nodejs, nginx, mariadbd, mysqld, postgres, redis-server, valkey-server, scylla, redpanda, ceph-osd, crimson-osd, fio, tigerbeetle,
    rocksdb, clickhouse-serv, samba, smbd, systemd, plocate, updatedb, updatedb.plocat, tokio-runtime-w, envoy, haproxy, cp
    ]

- rule: io_uring created by unexpected program
  desc: >
    A program that is not known to use io_uring created a ring. Files and connections can be used through the ring
    without system calls, which many monitoring tools do not detect.
    False positives: databases and language runtimes. Append them to io_uring_programs, or add an exception.
    What to do: check other alerts for the same process. This alert alone is only an indication.
  condition: >
    evt.type = io_uring_setup and succeeded
    and (in_container or not run_from_system_directory)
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
