# Suspicious activity in containers, and container escapes.

- rule: Container escaped to its node
  desc: >
    A process in a container joined the node's mount namespace, or changed its root directory to the node's. It now has
    the node's files and programs.
    False positives: network, storage and reboot agents missing from infrastructure_images, and administrators who use
    kubectl debug node.
    What to do: find out who created the container or ran the command. If it's unexpected, treat the node and the
    secrets of all its pods as compromised.
  condition: evt.type in (setns, chroot) and succeeded and proc.has_entered_node = true and not is_infrastructure
  output: Container escaped to its node | syscall=%evt.type entered=%proc.has_entered_node user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [container, process, mitre_privilege_escalation, T1611]
  examples:
    fires:
      - {evt.type: setns, proc.has_entered_node: true, container.id: 0123456789ab}
      - {evt.type: chroot, proc.has_entered_node: true, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0, origin.kind: exec}
    quiet:
      - {evt.type: chroot, proc.has_entered_node: false, container.id: 0123456789ab}
      - {evt.type: setns, proc.has_entered_node: true, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}

- list: node_persistence_paths
  items: [
    account_files, binary_directories, cron_paths, global_shell_startup_files, library_directories, unit_directories,
    /boot, /etc/kubernetes/manifests, /etc/ld.so.preload, /etc/pam.d, /etc/ssh, /etc/sudoers.d
    ]

- rule: Node persistence changed from a container
  desc: >
    A container changed one of the node's scheduled jobs, services, static pods, programs, startup files, accounts or SSH
    keys. The change runs outside the container, and outlives it.
    False positives: node configuration agents missing from infrastructure_images.
    What to do: undo the change on the node, since deleting the container doesn't. Treat the node as compromised.
  condition: >
    file_written_or_replaced and in_container
    and (fs.node_path pmatch (node_persistence_paths) or fs.node_path contains /.ssh/authorized_keys
         or (fs.node_path pmatch (/root, /home) and basename(fs.node_path) in (user_shell_startup_files)))
    and not is_infrastructure
  output: Node persistence changed from a container | node_path=%fs.node_path file=%fs.path.written syscall=%evt.type user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [container, filesystem, mitre_persistence, mitre_privilege_escalation, T1611]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /data/job, fs.node_path: /etc/cron.d/job, container.id: 0123456789ab}
      - {evt.type: rename, fs.path.written: /data/authorized_keys, fs.node_path: /root/.ssh/authorized_keys, container.id: 0123456789ab}
      - {evt.type: rename, fs.path.written: /data/ls, fs.node_path: /usr/bin/ls, container.id: 0123456789ab}
      - {evt.type: rename, fs.path.written: /data/.bashrc, fs.node_path: /home/ann/.bashrc, container.id: 0123456789ab}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/cron.d/job, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/cron.d/job, fs.node_path: /srv/jobs/job, container.id: 0123456789ab}

# The kernel filters opens by fd.name, which must therefore be tested too. The kubelet keeps a volume's Secrets in a
# directory named after the time, such as ..2026_03_01.
- macro: node_credentials_opened
  condition: >
    (fd.name contains anyof (/..20, kubelet, kubeconfig, admin.conf)
     and (fs.node_path glob '*/volumes/kubernetes.io~secret/*' or fs.node_path glob '*/volumes/kubernetes.io~projected/*'
          or fs.node_path regex '/(etc/kubernetes|var/lib)/(.*/)?(kubelet[^/]*[.](conf|key|pem)|kubeconfig|(super-)?admin[.]conf)'))

- rule: Node credentials read from a container
  desc: >
    A container read the kubelet's credentials, or the tokens and Secrets of other pods on its node.
    False positives: backup and storage agents missing from infrastructure_images.
    What to do: rotate what was read, and search the Kubernetes audit log for its use.
  condition: file_opened_for_reading and in_container and node_credentials_opened and not is_infrastructure
  output: Node credentials read from a container | node_path=%fs.node_path file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [container, k8s, filesystem, mitre_credential_access, T1552.001, T1528]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /data/kubelet.conf, fs.node_path: /etc/kubernetes/kubelet.conf, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /data/..2026_03_01/token, fs.node_path: /var/lib/kubelet/pods/a/volumes/kubernetes.io~projected/b/..2026_03_01/token, container.id: 0123456789ab}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /host/var/lib/kubelet/pki/kubelet.crt, fs.node_path: /var/lib/kubelet/pki/kubelet.crt, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/tls/..2026_03_01/tls.key, container.id: 0123456789ab}

- rule: Interactive shell in a pod
  desc: >
    Someone opened a shell with a terminal in a Kubernetes pod, for example with kubectl exec, debug or run.
    False positives: administrators who are troubleshooting.
    What to do: review the commands that followed, and confirm them with the user who opened the shell.
  condition: >
    program_started and in_container and is_shell and proc.tty != 0 and k8s.pod.name exists
    and (runs_code_from_stdin or (origin.kind = exec and proc.sid = val(proc.vpid)))
  output: Interactive shell in a pod | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [container, k8s, process, mitre_execution, T1059.004, T1609]
  overlaps: [Terminal shell in container]
  examples:
    fires:
      - {evt.type: execve, proc.name: sh, container.id: 0123456789ab, k8s.pod.name: a, proc.tty: 34816, proc.args: ''}
      - {evt.type: execve, proc.name: sh, container.id: 0123456789ab, k8s.pod.name: a, proc.tty: 34816, proc.args: -c uptime, origin.kind: exec, proc.sid: 7, proc.vpid: 7}
    quiet:
      - {evt.type: execve, proc.name: sh, container.id: 0123456789ab, k8s.pod.name: a, proc.tty: 0, proc.args: -c uptime, origin.kind: exec, proc.sid: 7, proc.vpid: 7}
      - {evt.type: execve, proc.name: sh, container.id: 0123456789ab, k8s.pod.name: a, proc.tty: 34816, proc.args: /entrypoint.sh, proc.sid: 1, proc.vpid: 1}

- rule: Interactive shell in a container
  desc: >
    A shell in a container has a terminal, or reads its commands from outside the container. In production, this is
    either an operator or an attacker.
    False positives: operators using docker exec, and builds that you haven't declared.
    What to do: use the login user and the parent processes to find out who opened the shell.
  condition: >
    program_started and in_container and is_shell and not in_build_container
    and (proc.tty != 0 or (proc.stdin.type in (pipe, unix) and proc.args in ('', -s, -l, shells) and proc.pname in (container_runtimes)))
  output: Interactive shell in a container | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [container, process, mitre_execution, T1059.004, T1609]
  overlaps: [Terminal shell in container]
  examples:
    fires:
      - {evt.type: execve, proc.name: bash, proc.args: '', proc.stdin.type: pipe, proc.pname: runc, container.id: 0123456789ab}
      - {evt.type: execve, proc.name: bash, proc.tty: 34816, container.id: 0123456789ab}
    quiet:
      - {evt.type: execve, proc.name: bash, proc.tty: 0, container.id: 0123456789ab}
      - {evt.type: execve, proc.name: bash, proc.tty: 34816, container.id: host}

# An entrypoint often execs another program. Match only the first one.
- macro: container_entrypoint_started
  condition: (program_started and in_container and proc.is_container_init = true and not proc.exec_count > 1)

# Either reported by the runtime or inferred from the first process having capabilities that only privileged containers
# get.
- macro: is_privileged
  condition: >
    (container.privileged = true
     or (thread.cap_effective contains CAP_SYS_ADMIN and thread.cap_effective contains CAP_SYS_MODULE and thread.cap_effective contains CAP_SYS_RAWIO))

- rule: Privileged container started
  desc: >
    A container was started with the same capabilities as root on the host. It can load kernel modules, mount devices
    and access the host. The rule works without container runtime metadata, because it also checks the first process's
    capabilities.
    False positives: storage, network and monitoring agents. Declare pods in infrastructure_images.
    What to do: find out who started the container, and with which manifest or command.
  condition: container_entrypoint_started and is_privileged and not is_container_runtime and not is_infrastructure
  output: Privileged container started | privileged=%container.privileged capabilities=%thread.cap_effective user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [container, process, mitre_privilege_escalation, mitre_execution, T1610, T1611]
  overlaps: [Launch Privileged Container, Launch Excessively Capable Container]
  examples:
    fires:
      - {evt.type: execve, proc.is_container_init: true, proc.name: sleep, container.id: 0123456789ab, container.privileged: true}
      - {evt.type: execve, proc.is_container_init: true, proc.name: sh, container.id: 0123456789ab, thread.cap_effective: CAP_CHOWN CAP_SYS_MODULE CAP_SYS_RAWIO CAP_SYS_ADMIN}
    quiet:
      - {evt.type: execve, proc.is_container_init: true, proc.name: nginx, container.id: 0123456789ab, container.privileged: false, thread.cap_effective: CAP_CHOWN CAP_KILL}
      - {evt.type: execve, proc.is_container_init: false, proc.name: sh, container.id: 0123456789ab, container.privileged: true}
      - {evt.type: execve, proc.is_container_init: true, proc.name: systemd, container.id: host, thread.cap_effective: CAP_CHOWN CAP_SYS_MODULE CAP_SYS_RAWIO CAP_SYS_ADMIN}

- list: runtime_sockets
  items: [docker.sock, containerd.sock, crio.sock, podman.sock]

- rule: Container started with a sensitive host mount
  desc: >
    A container was started with access to the host's root directory, /etc, /root, /proc, /usr, kubelet directory or
    container runtime socket. An attacker who controls the container controls the host.
    False positives: node agents, including Tiercel's. Declare pods in infrastructure_images.
    What to do: review container.mounts in the alert, and check whether a narrower or read-only mount would be enough.
  condition: >
    container_entrypoint_started
    and (mounts_host_directory or container.mounts contains anyof (runtime_sockets))
    and not is_infrastructure
  output: Container started with a sensitive host mount | mounts=%container.mounts user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [container, filesystem, mitre_privilege_escalation, T1610, T1611]
  overlaps: [Launch Sensitive Mount Container]
  examples:
    fires:
      - {evt.type: execve, proc.is_container_init: true, proc.name: sh, container.id: 0123456789ab, container.mounts: '/srv:/srv::true:rprivate,/:/host::true:rslave'}
      - {evt.type: execve, proc.is_container_init: true, proc.name: agent, container.id: 0123456789ab, container.mounts: '/var/run/docker.sock:/var/run/docker.sock::true:rprivate'}
    quiet:
      - {evt.type: execve, proc.is_container_init: true, proc.name: nginx, container.id: 0123456789ab, container.mounts: '/srv/www:/usr/share/nginx/html:ro:false:rprivate'}
      - {evt.type: execve, proc.is_container_init: true, proc.name: nginx, container.id: 0123456789ab}
      - {evt.type: execve, proc.is_container_init: true, proc.exec_count: 2, container.id: 0123456789ab, container.mounts: '/:/host::true:rslave'}

- rule: File system mounted in a container
  desc: >
    A process mounted a filesystem inside a running container, which requires a capability that most containers don't
    have. Attackers do this to reach the host's disks, cgroup files or /proc.
    False positives: image builders, sandboxes such as bubblewrap, and storage drivers missing from infrastructure_images.
    What to do: check the device and the mount point. A block device or cgroup filesystem suggests an escape attempt.
    Newer tools use move_mount, in which case the device and mount point appear only in the command line.
  condition: >
    evt.type in (mount, move_mount) and succeeded and in_container
    and not is_container_tool
    and not (proc.real_name = systemd and is_trusted_program) and not is_service_launcher
    and not is_infrastructure
  output: File system mounted in a container | device=%evt.arg.dev directory=%evt.arg.dir type=%evt.arg.type flags=%evt.arg.flags user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [container, filesystem, mitre_privilege_escalation, T1611]
  examples:
    fires:
      - {evt.type: mount, evt.arg.dev: /dev/vda1, evt.arg.dir: /mnt, evt.arg.type: ext4, proc.name: mount, container.id: 0123456789ab}
      - {evt.type: mount, evt.arg.dev: cgroup, evt.arg.dir: /tmp/c, evt.arg.type: cgroup, proc.name: mount, container.id: 0123456789ab}
      - {evt.type: move_mount, proc.name: mount, proc.cmdline: mount /dev/vda1 /mnt, container.id: 0123456789ab}
      - {evt.type: mount, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0, origin.kind: exec}
      - {evt.type: mount, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 34816}
      - {evt.type: mount, container.id: 0123456789ab, k8s.ns.name: shop, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}
      - {evt.type: mount, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy/x, proc.tty: 0}
    quiet:
      - {evt.type: mount, evt.arg.dev: overlay, evt.arg.dir: /, evt.arg.type: overlay, proc.name: 'runc:[2:INIT]', container.id: 0123456789ab, proc.is_installed: true, proc.real_name: runc, proc.trusted_program: /usr/bin/runc}
      - {evt.type: mount, evt.failed: true, evt.arg.dev: /dev/vda1, evt.arg.dir: /mnt, evt.arg.type: ext4, proc.name: mount, container.id: 0123456789ab}
      - {evt.type: mount, evt.arg.dev: /dev/vdb1, evt.arg.dir: /mnt, evt.arg.type: ext4, proc.name: mount, container.id: host}
      - {evt.type: mount, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}

- rule: Sensitive path exposed or masked by a mount
  desc: >
    A mount exposed a sensitive file at another path, masked it with a different file, or hid a process in /proc. This
    deceives programs that rely on the path. Sensitive files include the account database, the sudo policy, the dynamic
    loader's configuration and the agent's own files.
    False positives: chroot builders and rescue systems.
    What to do: list the mounts in the process's mount namespace, remove the suspicious one, and inspect the original
    file.
  condition: >
    evt.type in (mount, open_tree, move_mount) and succeeded
    and (evt.arg.dir glob '/proc/[0-9]*' or evt.arg.dev in (secret_files) or evt.arg.dir in (secret_files) or evt.arg.dev in (account_files) or evt.arg.dir in (account_files)
         or evt.arg.dir in (/etc/ld.so.preload, /etc/ld.so.cache, /etc/pam.d) or evt.arg.dir pmatch (/etc/tiercel, /var/lib/tiercel))
    and not is_container_tool
    and not (proc.real_name in (systemd, snap-confine, bwrap) and is_system_program) and not is_service_launcher
  output: Sensitive path exposed or masked by a mount | device=%evt.arg.dev directory=%evt.arg.dir type=%evt.arg.type flags=%evt.arg.flags user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, filesystem, mitre_defense_evasion, mitre_credential_access, T1564, T1003.008]
  examples:
    fires:
      - {evt.type: mount, evt.arg.dev: /etc/shadow, evt.arg.dir: /tmp/s, evt.arg.flags: BIND, proc.name: mount}
      - {evt.type: mount, evt.arg.dev: /tmp/mine, evt.arg.dir: /etc/passwd, evt.arg.flags: BIND, proc.name: mount}
    quiet:
      - {evt.type: mount, evt.arg.dev: /srv/a, evt.arg.dir: /srv/b, evt.arg.flags: BIND, proc.name: mount}
      - {evt.type: mount, evt.arg.dev: /var/lib/docker/containers/1/hosts, evt.arg.dir: /etc/passwd, proc.name: runc, proc.is_installed: true, proc.trusted_program: /usr/bin/runc}

- list: host_memory_files
  items: [/dev/mem, /dev/kmem, /dev/port, /proc/kcore]

- rule: Host disk or memory opened in a container
  desc: >
    A process in a container opened a host disk, a partition or physical memory. This lets it bypass permission checks
    to read or modify any file on the host.
    False positives: storage and monitoring agents missing from infrastructure_images.
    What to do: stop the container. Assume that the host's data was exposed and, if the device was opened for writing,
    tampered with.
  condition: >
    evt.type in (open, openat, openat2) and succeeded and in_container
    and (fd.name glob '/dev/sd[a-z]*' or fd.name glob '/dev/vd[a-z]*' or fd.name glob '/dev/xvd[a-z]*' or fd.name glob '/dev/nvme[0-9]*' or fd.name glob '/dev/dm-*'
         or fd.name in (host_memory_files))
    and not is_container_runtime
    and not (is_infrastructure and not fd.name in (host_memory_files))
  output: Host disk or memory opened in a container | device=%fd.name flags=%evt.arg.flags user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [container, filesystem, mitre_privilege_escalation, T1611, T1006]
  overlaps: [Privileged Container Device Access]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /dev/nvme0n1p1, proc.name: debugfs, container.id: 0123456789ab}
      - {evt.type: openat, fd.name: /dev/mem, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /dev/null, proc.name: sh, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /dev/sda, proc.name: smartctl, container.id: host}
      - {evt.type: openat, fd.name: /dev/sdb, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}

- rule: File opened by handle in a container
  desc: >
    A process in a container opened a file by handle instead of by path. Handles aren't confined by the container's
    mounts or root directory, so the process can reach host files.
    False positives: NFS servers, and programs that monitor entire filesystems.
    What to do: check the path in the alert, which is the file's real location. Drop CAP_DAC_READ_SEARCH from the
    container.
  condition: evt.type = open_by_handle_at and succeeded and in_container and not is_container_runtime
  output: File opened by handle in a container | file=%fd.name capabilities=%thread.cap_effective user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [container, filesystem, mitre_privilege_escalation, T1611]
  examples:
    fires:
      - {evt.type: open_by_handle_at, fd.typechar: f, fd.name: /etc/shadow, proc.name: shocker, container.id: 0123456789ab}
    quiet:
      - {evt.type: open_by_handle_at, evt.failed: true, proc.name: shocker, container.id: 0123456789ab}
      - {evt.type: open_by_handle_at, fd.typechar: f, fd.name: /srv/a, proc.name: fatrace, container.id: host}

- rule: Container runtime socket used by unexpected program
  desc: >
    A process connected to the Docker, containerd, CRI-O or Podman control socket. This lets it start a privileged
    container, which amounts to root access on the host. In containers, the rule covers all programs. On the host, it
    covers shells, interpreters, file transfer and relay tools, and programs in temporary directories.
    False positives: CI runners, and monitoring agents missing from infrastructure_images.
    What to do: check which containers were created around the time of the alert.
  condition: >
    evt.type = connect and succeeded and fd.typechar = 'u'
    and fd.name contains anyof (runtime_sockets)
    and (in_container or is_shell or is_interpreter or proc.real_name in (file_transfer_tools, relay_tools) or proc.exepath pmatch (temp_directories))
    and not is_container_runtime
    and not (is_infrastructure and not proc.real_name in (file_transfer_tools, relay_tools))
  output: Container runtime socket used by unexpected program | socket=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, network, mitre_privilege_escalation, mitre_execution, T1611, T1609]
  examples:
    fires:
      - {evt.type: connect, fd.typechar: u, fd.name: /var/run/docker.sock, proc.name: curl, container.id: 0123456789ab}
      - {evt.type: connect, fd.typechar: u, fd.name: /run/containerd/containerd.sock, proc.name: python3, container.id: host}
    quiet:
      - {evt.type: connect, fd.typechar: u, fd.name: /var/run/docker.sock, proc.name: docker, container.id: host}
      - {evt.type: connect, fd.typechar: u, fd.name: /run/dbus/system_bus_socket, proc.name: curl, container.id: 0123456789ab}

- rule: Kernel helper file written from a container
  desc: >
    A process in a container opened release_agent, core_pattern or a similar file for writing. These files name a
    program that the kernel runs as root on the host, so this is a common way to escape a container.
    False positives: node setup containers that set core_pattern.
    What to do: isolate the node, read the file on the host, and assume that the program it names has already run.
  condition: >
    file_opened_for_writing and in_container
    and (fd.name in (kernel_helper_files) or fd.name endswith /release_agent)
    and not is_container_runtime
  output: Kernel helper file written from a container | file=%fd.name capabilities=%thread.cap_effective user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [container, filesystem, mitre_privilege_escalation, T1611]
  overlaps: [Detect release_agent File Container Escapes]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /tmp/cg/release_agent, proc.name: sh, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: sh, container.id: 0123456789ab}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: systemd-sysctl, container.id: host}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/sys/kernel/core_pattern, proc.name: cat, container.id: 0123456789ab}

- rule: Packet socket opened in a container
  desc: >
    A process in a container opened a packet socket, which can capture and forge any packet in its network namespace.
    Attackers use these sockets to sniff credentials and spoof addresses. Several kernel exploits have also relied on
    the capability that these sockets require, CAP_NET_RAW.
    False positives: DHCP clients, network plugins and packet capture tools.
    What to do: check whether the pod needs CAP_NET_RAW.
  condition: evt.type = socket and succeeded and in_container and evt.arg.domain contains AF_PACKET and not is_infrastructure
  output: Packet socket opened in a container | domain=%evt.arg.domain type=%evt.arg.type protocol=%evt.arg.proto user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [container, network, mitre_credential_access, mitre_discovery, T1040, T1557]
  overlaps: [Packet socket created in container]
  examples:
    fires:
      - {evt.type: socket, evt.arg.domain: AF_PACKET, proc.name: tcpdump, container.id: 0123456789ab}
    quiet:
      - {evt.type: socket, evt.arg.domain: AF_INET, proc.name: curl, container.id: 0123456789ab}
      - {evt.type: socket, evt.arg.domain: AF_PACKET, proc.name: dhclient, container.id: host}

- rule: New executable run in a container
  desc: >
    A container ran an executable from its writable layer instead of its image, which means that the file was added
    after the container started. This is typical of downloaded tools and malware.
    False positives: builds that you haven't declared, and applications that install their own tools.
    What to do: save a copy of the file before the container is removed.
  condition: program_started and in_container and proc.is_exe_upper_layer = true and not run_by_package_manager and not is_build and not is_entrypoint
  output: New executable run in a container | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [container, process, mitre_execution, mitre_persistence, T1105, T1204]
  overlaps: [Drop and execute new binary in container]
  examples:
    fires:
      - {evt.type: execve, proc.name: x, proc.exepath: /tmp/x, proc.is_exe_upper_layer: true, container.id: 0123456789ab}
    quiet:
      - {evt.type: execve, proc.name: nginx, proc.exepath: /usr/sbin/nginx, proc.is_exe_upper_layer: false, container.id: 0123456789ab}
      - {evt.type: execve, proc.name: preinst, proc.exepath: /var/lib/dpkg/tmp.ci/preinst, proc.is_exe_upper_layer: true, proc.trusted_lineage: [/var/lib/dpkg/info/a.postinst, /usr/bin/dpkg], container.id: 0123456789ab}

# Leaves out dpkg and helper programs if the package manager above them was trusted, and therefore reported.
- macro: is_outermost_package_manager
  condition: >
    (proc.trusted_program in (package_manager_programs, apt_programs)
     or (proc.trusted_program = /usr/bin/dpkg and not proc.trusted_lineage in (apt_programs))
     or (proc.real_name in (package_managers) and proc.trusted_program exists
         and not proc.trusted_lineage in (package_manager_programs, debian_package_managers)))

- rule: Package manager or image builder started in a running container
  desc: >
    Outside a container's entrypoint, root ran a package manager, or someone ran an image builder. Attackers install
    tools that the image lacks. Other rules trust these programs and what they run, so this may be the only alert.
    False positives: builds that you haven't declared, and operators installing a debugging tool.
    What to do: check which packages were installed, where they came from, and what their scripts did.
  condition: >
    program_started and in_container and not is_entrypoint and not in_build_container
    and ((is_outermost_package_manager and not run_by_image_builder)
         or (proc.exepath in (image_builders) and not proc.pexepath in (image_builders)))
  output: Package manager or image builder started in a running container | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [container, process, mitre_execution, T1105]
  examples:
    fires:
      - {evt.type: execve, proc.name: apk, proc.exepath: /sbin/apk, proc.is_installed: true, proc.trusted_program: /sbin/apk, container.id: 0123456789ab}
      - {evt.type: execve, proc.trusted_program: /usr/bin/dpkg, proc.trusted_lineage: /usr/bin/dpkg, proc.aexepath: /usr/bin/apt-get, container.id: 0123456789ab}
      - {evt.type: execve, proc.exepath: /usr/bin/buildah, proc.trusted_lineage: /usr/bin/buildah, container.id: 0123456789ab}
    quiet:
      - {evt.type: execve, proc.name: apk, proc.exepath: /sbin/apk, proc.is_installed: true, container.id: 0123456789ab}
      - {evt.type: execve, proc.trusted_program: /usr/bin/dpkg, proc.trusted_lineage: [/usr/bin/dpkg, /usr/bin/apt], container.id: 0123456789ab}

- rule: Package manager run in a container
  desc: >
    A package manager was started in a running container. Software is normally installed or updated by rebuilding the
    image. Attackers install compilers and network tools that the image lacks.
    False positives: builds that you haven't declared.
    What to do: check which packages were installed and which of their programs were run.
  condition: program_started and in_container and proc.real_name in (package_managers) and not proc.pname in (package_managers) and not is_build and not is_entrypoint
  output: Package manager run in a container | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [container, process, mitre_execution, mitre_persistence, T1105]
  overlaps: [Launch Package Management Process in Container]
  examples:
    fires:
      - {evt.type: execve, proc.name: apk, proc.cmdline: apk add gcc, proc.pname: sh, container.id: 0123456789ab}
    quiet:
      - {evt.type: execve, proc.name: dpkg, proc.pname: apt-get, container.id: 0123456789ab}
      - {evt.type: execve, proc.name: apt-get, proc.pname: bash, container.id: host}

- rule: Payload decoded in a container
  desc: >
    Data was decoded with base64, xxd or openssl in a container. Attackers encode commands in web requests and
    environment variables to evade filters and avoid quoting problems.
    False positives: scripts that decode certificates from environment variables.
    What to do: review the parent's command line. The decoded payload usually runs as the parent's next child process.
  condition: >
    program_started and in_container and not is_entrypoint and not is_build
    and ((proc.real_name in (base64, base32, basenc) and (proc.args startswith -d or proc.args contains ' -d' or proc.args startswith -D or proc.args contains --decode or proc.args startswith -i))
         or (proc.real_name = xxd and proc.args contains -r)
         or (proc.real_name = openssl and (proc.args contains 'base64 -d' or proc.args contains 'enc -d'))
         or (is_shell and proc.args contains 'base64 -d'))
  output: Payload decoded in a container | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [container, process, mitre_defense_evasion, T1140]
  overlaps: [Decoding Payload in Container]
  examples:
    fires:
      - {evt.type: execve, proc.name: base64, proc.args: -d, container.id: 0123456789ab}
      - {evt.type: execve, proc.name: sh, proc.args: -c echo aWQK | base64 -d | sh, container.id: 0123456789ab}
    quiet:
      - {evt.type: execve, proc.name: base64, proc.args: -w0 /etc/hostname, container.id: 0123456789ab}
      - {evt.type: execve, proc.name: base64, proc.args: -d, container.id: host}

- list: cni_directories
  items: [/opt/cni/bin, /usr/lib/cni, /usr/libexec/cni, /home/kubernetes/bin]

- list: namespace_programs
  items: [systemd, systemd-udevd, udevadm, systemd-machine, systemd-network, systemctl, machinectl, ip, lsns, lxc-attach, lxc-info, lxcfs, bwrap, flatpak, snap-confine, snap-update-ns, chrome, chromium, firefox, rootlesskit, slirp4netns, pasta, passt, passt.avx2, fuse-overlayfs, newuidmap, newgidmap, calico-node, cilium-agent, flanneld, multus, weaver, aws-k8s-agent, cnitool, bridge, host-local, portmap, loopback, dhcp, unshare]

- rule: Namespace entered by unexpected program
  desc: >
    A process called setns to join another process's namespace. Attackers do this to complete a container escape, or to
    enter a container from the host.
    False positives: network plugins. Add them to namespace_programs, or add an exception. nsenter is reported only in
    containers, because administrators use it on the host.
    What to do: check which namespace was joined and what was run in it.
  condition: >
    evt.type = setns
    and not is_container_tool
    and not (proc.real_name = nsenter and not in_container)
    and not (proc.real_name in (namespace_programs) and is_system_program)
    and not (proc.trusted_program pmatch (cni_directories) and not in_container)
    and not is_service_launcher
    and not is_agent
    and not is_infrastructure
  output: Namespace entered by unexpected program | type=%evt.arg.nstype result=%evt.res user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_privilege_escalation, T1611]
  overlaps: [Change thread namespace]
  examples:
    fires:
      - {evt.type: setns, proc.name: nsenter, proc.exepath: /usr/bin/nsenter, container.id: 0123456789ab}
      - {evt.type: setns, proc.name: python3, proc.exepath: /usr/bin/python3.11, container.id: host}
    quiet:
      - {evt.type: setns, proc.name: nsenter, proc.exepath: /usr/bin/nsenter, container.id: host}
      - {evt.type: setns, proc.name: 'runc:[1:CHILD]', proc.exepath: /usr/bin/runc, container.id: host, proc.is_installed: true, proc.real_name: runc, proc.trusted_program: /usr/bin/runc}
      - {evt.type: setns, proc.name: ip, proc.exepath: /usr/sbin/ip, container.id: host, proc.is_installed: true}
      - {evt.type: setns, proc.name: ptp, proc.trusted_program: /opt/cni/bin/ptp, container.id: host}

- list: systemd_namespace_helpers
  items: [systemd-dissect, systemd-executo, systemd-homewor, systemd-mountwo, systemd-nsresou]

- rule: User namespace created by unexpected program
  desc: >
    A process created a user namespace. The process has every capability in the new namespace, which exposes much of the
    kernel's attack surface. Most recent local privilege escalation exploits start this way.
    False positives: browsers, sandboxes and rootless container tools. Add them to namespace_programs, or add an
    exception.
    What to do: if the process is a shell or runs from a temporary directory, look for child processes running as root.
  condition: >
    evt.type in (unshare, clone, clone3) and succeeded and evt.arg.flags contains CLONE_NEWUSER
    and not is_container_tool and not is_service_launcher
    and not (is_system_program and not in_container
             and ((proc.real_name in (namespace_programs) and not proc.real_name = unshare)
                  or (proc.real_name in (systemd_namespace_helpers) and proc.trusted_program exists)))
  output: User namespace created by unexpected program | flags=%evt.arg.flags user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, process, mitre_privilege_escalation, T1068, T1611]
  overlaps: [Change namespace privileges via unshare]
  examples:
    fires:
      - {evt.type: unshare, evt.arg.flags: CLONE_NEWUSER|CLONE_NEWNS, proc.name: unshare, proc.exepath: /usr/bin/unshare, container.id: 0123456789ab}
      - {evt.type: unshare, evt.arg.flags: CLONE_NEWUSER, proc.name: exploit, proc.exepath: /tmp/exploit, container.id: host}
      - {evt.type: clone, evt.arg.flags: CLONE_NEWUSER, proc.name: exploit, proc.exepath: /tmp/exploit, container.id: host}
      - {evt.type: clone3, evt.arg.flags: CLONE_NEWUSER, proc.name: firefox, proc.exepath: /tmp/firefox, container.id: host}
      - {evt.type: unshare, evt.arg.flags: CLONE_NEWUSER, proc.name: systemd-dissect, proc.exepath: /usr/bin/systemd-dissect, user.uid: 1000, container.id: host}
    quiet:
      - {evt.type: clone, evt.arg.flags: CLONE_CHILD_CLEARTID|CLONE_CHILD_SETTID, proc.name: exploit, proc.exepath: /tmp/exploit, container.id: host}
      - {evt.type: clone, evt.arg.flags: CLONE_NEWNS|CLONE_NEWUSER, proc.name: bwrap, proc.exepath: /usr/bin/bwrap, container.id: host, proc.is_installed: true}
      - {evt.type: clone, evt.arg.flags: CLONE_NEWNS|CLONE_NEWUSER, proc.name: podman, proc.exepath: /usr/bin/podman, container.id: host, proc.is_installed: true, proc.trusted_program: /usr/bin/podman}
      - {evt.type: clone, evt.arg.flags: CLONE_NEWUSER, proc.name: runc, proc.exepath: /usr/sbin/runc, container.id: host, proc.is_installed: true, proc.trusted_program: /usr/bin/runc}
      - {evt.type: clone, evt.arg.flags: CLONE_NEWUSER, proc.name: systemd, proc.exepath: /usr/lib/systemd/systemd, container.id: host, proc.is_installed: true}
      - {evt.type: clone, evt.arg.flags: CLONE_NEWUSER, proc.real_name: systemd-executo, proc.exepath: /usr/lib/systemd/systemd-executor, user.uid: 0, container.id: host, proc.is_installed: true, proc.trusted_program: /usr/lib/systemd/systemd-executor}
      - {evt.type: clone, evt.arg.flags: CLONE_NEWUSER, proc.name: systemd-homewor, proc.exepath: /usr/lib/systemd/systemd-homework, user.uid: 0, container.id: host, proc.is_installed: true, proc.trusted_program: /usr/lib/systemd/systemd-homework}
      - {evt.type: unshare, evt.arg.flags: CLONE_NEWUSER|CLONE_NEWNS, proc.name: bwrap, proc.exepath: /usr/bin/bwrap, container.id: host, proc.is_installed: true}
      - {evt.type: unshare, evt.arg.flags: CLONE_NEWNS, proc.name: unshare, proc.exepath: /usr/bin/unshare, container.id: host}
