# Persistence: keys, scheduled jobs, services, libraries, startup files, system directories.

- rule: SSH authorized keys changed
  desc: >
    An SSH authorized_keys file was modified or replaced. Anyone who holds a matching private key can log in, even after
    passwords are changed.
    False positives: provisioning agents and ssh-copy-id.
    What to do: compare the file with the keys that you manage. The login user in the alert shows who made the change.
  condition: >
    ((file_written_or_replaced and (fs.path.written glob '*/.ssh/authorized_keys*' or fs.path.written pmatch (/etc/ssh/authorized_keys, /etc/ssh/authorized_keys.d)))
     or (moved_into_place and fs.path.written endswith /.ssh))
    and not is_managed_change and not dotfile_copy_changed
    and not (proc.real_name in (google_guest_ag, waagent, amazon-ssm-agen, cloud-init) and is_trusted_program)
  output: SSH authorized keys changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1098.004]
  overlaps: [Adding ssh keys to authorized_keys]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.ssh/authorized_keys, proc.name: tee}
      - {evt.type: renameat2, fs.path.removed: /tmp/k, fs.path.written: /root/.ssh/authorized_keys, proc.name: mv}
      - {evt.type: renameat2, fs.path.written: /home/ann/.ssh/authorized_keys, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /home/ann/.ssh/authorized_keys, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /home/ann/.ssh/authorized_keys, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /home/ann/.ssh/authorized_keys, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /home/ann/.ssh/authorized_keys, proc.name: python3}
      - {evt.type: renameat2, fs.path.written: /home/ann/.ssh, proc.name: mv}
      - {evt.type: rename, fs.path.written: /home/ann/.ssh/authorized_keys, proc.name: rsync, proc.exepath: /usr/bin/rsync, proc.is_installed: true}
      - {evt.type: rename, fs.path.written: /var/lib/postgresql/.ssh/authorized_keys, proc.name: rsync, proc.exepath: /usr/bin/rsync, proc.is_installed: true}
    quiet:
      - {evt.type: rename, fs.path.written: /srv/backup/home/ann/.ssh/authorized_keys, proc.name: rsync, proc.exepath: /usr/bin/rsync, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.ssh/authorized_keys, proc.name: sshd}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.ssh/known_hosts, proc.name: ssh}

- rule: Scheduled job changed
  desc: >
    A crontab or a file in a cron directory was modified, or a timer was created with systemd-run. Attackers use
    scheduled jobs to restart their malware after a cleanup or reboot.
    False positives: users running crontab -e. Package managers and configuration management tools aren't reported.
    What to do: review the new job and the program that it runs.
  condition: >
    ((file_written_or_replaced and fs.path.written pmatch (cron_paths))
     or (moved_into_place and fs.path.written = /var/spool)
     or (program_started and proc.real_name = systemd-run and proc.args contains anyof (--on-calendar, --on-boot, --on-unit-)))
    and not is_managed_change and outside_entrypoint
    and not (proc.real_name in (cron, crond, anacron, atd) and is_system_program)
  output: Scheduled job changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_execution, T1053.002, T1053.003, T1053.006]
  overlaps: [Schedule Cron Jobs]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/cron.d/update, proc.name: tee}
      - {evt.type: rename, fs.path.removed: /var/spool/cron/crontabs/tmp.x, fs.path.written: /var/spool/cron/crontabs/ann, proc.name: crontab}
      - {evt.type: renameat2, fs.path.written: /etc/cron.d/update, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /etc/cron.d/update, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /etc/cron.d/update, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /etc/cron.d/update, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /etc/cron.d/update, proc.name: python3}
      - {evt.type: renameat2, fs.path.written: /var/spool, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/spool/anacron/cron.daily, proc.name: anacron, proc.exepath: /usr/sbin/anacron, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/cron.d/php.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/cron.d/php, proc.name: cat}

- rule: Package manager hook changed
  desc: >
    A file that defines package manager hooks or plugins was modified. These run as root on every install or update.
    False positives: administrators configuring a proxy or mirror.
    What to do: look for Pre-Invoke, Post-Invoke or executable code in the file.
  condition: >
    file_written_or_replaced and fs.path.written pmatch (/etc/apt/apt.conf, /etc/apt/apt.conf.d, /etc/dpkg/dpkg.cfg.d, /var/lib/dpkg/info, /var/lib/dpkg/tmp.ci, /etc/dnf/plugins, /etc/yum/pluginconf.d, /usr/lib/yum-plugins, /etc/apk/commit_hooks.d, /etc/pacman.d/hooks)
    and not is_managed_change and not is_entrypoint and not in_build_container
  output: Package manager hook changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1546.016]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/apt/apt.conf.d/99x, proc.name: tee}
      - {evt.type: renameat2, fs.path.written: /etc/apk/commit_hooks.d/x, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/apt/apt.conf.d/20auto.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/apt/sources.list, proc.name: tee}

- rule: Boot file changed
  desc: >
    A kernel, kernel module, initramfs or boot loader configuration was modified outside of a package installation. Boot
    code runs before any security controls do.
    False positives: administrators editing the boot loader configuration.
    What to do: verify the file against its package before the next reboot.
  condition: >
    file_written_or_replaced
    and (fs.path.written pmatch (/boot, /efi, /etc/grub.d, /etc/default/grub, /etc/initramfs-tools, /etc/dracut.conf.d, /usr/lib/dracut/modules.d)
         or (fs.path.written pmatch (/lib/modules, /usr/lib/modules) and fs.path.written contains .ko))
    and not (proc.real_name in (grub-editenv, grub2-editenv, bootctl, fwupd) and is_system_program)
    and not run_by_maintenance_script and not is_managed_change
  output: Boot file changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, T1542]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /boot/grub/grub.cfg, proc.name: tee}
      - {evt.type: renameat2, fs.path.written: /boot/initrd.img, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /boot/vmlinuz-6.1.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /boot/grub/grubenv, proc.name: grub-editenv, proc.exepath: /usr/bin/grub-editenv, proc.is_installed: true}

- rule: Autostart entry changed
  desc: >
    A desktop autostart entry was modified. Its command runs at every graphical login.
    False positives: applications that the user set to start automatically.
    What to do: check the entry's Exec line.
  condition: >
    ((file_written_or_replaced and (fs.path.written contains /.config/autostart/ or fs.path.written pmatch (/etc/xdg/autostart)))
     or (moved_into_place and (fs.path.written endswith /.config/autostart or fs.path.written = concat(user.homedir, '/.config'))))
    and not is_managed_change and not dotfile_copy_changed
  output: Autostart entry changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1547.013]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.config/autostart/x.desktop, proc.name: tee}
      - {evt.type: renameat2, fs.path.written: /etc/xdg/autostart/x.desktop, proc.name: mv}
      - {evt.type: renameat2, fs.path.written: /home/ann/.config, user.homedir: /home/ann, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.config/user-dirs.dirs, proc.name: tee}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/xdg/autostart/a.desktop.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}

- rule: Root certificate added
  desc: >
    A certificate was added to the system trust store. Whoever holds its private key can intercept and modify this
    system's TLS connections.
    False positives: administrators installing a corporate CA.
    What to do: check the certificate's subject and fingerprint.
  condition: >
    file_written_or_replaced
    and (fs.path.written pmatch (/usr/local/share/ca-certificates, /usr/share/ca-certificates, /etc/pki/ca-trust/source, /etc/pki/trust/anchors)
         or (fs.path.written = /etc/ssl/certs/ca-certificates.crt and not run_by_maintenance_script))
    and not is_managed_change and not is_entrypoint and not in_build_container
  output: Root certificate added | file=%fs.path.written syscall=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, T1553.004]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/local/share/ca-certificates/x.crt, proc.name: tee}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/ssl/certs/ca-certificates.crt, proc.name: tee}
      - {evt.type: renameat2, fs.path.written: /etc/ssl/certs/ca-certificates.crt, container.id: 0123456789ab, proc.sid: 14, proc.trusted_lineage: /usr/sbin/update-ca-certificates}
    quiet:
      - {evt.type: renameat2, fs.path.written: /etc/ssl/certs/ca-certificates.crt, proc.name: mv, proc.pname: update-ca-certi, proc.trusted_lineage: /usr/sbin/update-ca-certificates}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/share/ca-certificates/a.crt.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}

- rule: Service unit or startup script changed
  desc: >
    A systemd unit or generator, init script, udev rule or MOTD script was modified, replaced or linked. These run
    automatically, usually as root.
    False positives: administrators editing files by hand. systemctl, package managers and configuration management
    tools aren't reported.
    What to do: check the unit's ExecStart line and when the unit last started.
  condition: >
    ((file_written_or_replaced and (fs.path.written pmatch (unit_directories) or fs.path.written glob '*/.config/systemd/user/*'))
     or (moved_into_place and (fs.path.written in (/etc/systemd, /lib/systemd, /usr/lib/systemd) or fs.path.written endswith /.config/systemd or fs.path.written endswith /.config/systemd/user)))
    and not is_managed_change and not dotfile_copy_changed
    and not (proc.real_name in (systemd, systemctl, snapd, netplan, deb-systemd-hel) and is_system_program
             and (proc.trusted_program exists or (symbolic_link_created and fs.path.linked pmatch (/usr, /lib, /etc, /dev/null)))
             and not fs.path.linked pmatch (temp_directories, /home))
  output: Service unit or startup script changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1543.002, T1037.004, T1546.017]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/systemd/system/kworker.service, proc.name: bash, proc.exepath: /usr/bin/bash}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.config/systemd/user/x.service, proc.name: vim, proc.exepath: /usr/bin/vim.basic}
      - {evt.type: renameat2, fs.path.written: /etc/systemd/system/x.service, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /etc/systemd/system/x.service, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /etc/systemd/system/x.service, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /etc/systemd/system/x.service, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /etc/systemd/system/x.service, proc.name: python3}
      - {evt.type: renameat2, fs.path.written: /home/ann/.config/systemd, proc.name: mv}
      - {evt.type: symlinkat, fs.path.written: /home/ann/.config/systemd/user/x.service, fs.path.linked: /run/lock/x.service, proc.name: systemctl, proc.exepath: /usr/bin/systemctl, proc.is_installed: true}
    quiet:
      - {evt.type: symlinkat, fs.path.written: /etc/systemd/system/multi-user.target.wants/ssh.service, fs.path.linked: /usr/lib/systemd/system/ssh.service, proc.name: systemctl, proc.exepath: /usr/bin/systemctl, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/systemd/system/kworker.service, proc.name: systemd}

- rule: Dynamic loader preload file changed
  desc: >
    /etc/ld.so.preload was modified, replaced or linked. The libraries that it lists are loaded into every dynamically
    linked program. User-space rootkits use this to hide processes and files.
    False positives: some tracing and hardening products.
    What to do: read the file with a statically linked tool such as busybox, because cat may already be hooked.
  condition: file_written_or_replaced and fs.path.written = /etc/ld.so.preload and outside_entrypoint and not is_build
  output: Dynamic loader preload file changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: CRITICAL
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, mitre_privilege_escalation, T1574.006, T1014]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/ld.so.preload, proc.name: sh}
      - {evt.type: rename, fs.path.removed: /tmp/p, fs.path.written: /etc/ld.so.preload, proc.name: mv}
      - {evt.type: renameat2, fs.path.written: /etc/ld.so.preload, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /etc/ld.so.preload, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /etc/ld.so.preload, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /etc/ld.so.preload, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /etc/ld.so.preload, proc.name: python3}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/ld.so.preload, proc.name: ls}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: '/etc/ld.so.cache~', proc.name: ldconfig}

- rule: Shell startup file changed
  desc: >
    A shell startup file was modified. Its commands run every time the user logs in or, if the file is system-wide,
    every time anyone does.
    False positives: installers, and users editing their own configuration.
    What to do: compare the file with the latest backup. Look for sudo or ssh aliases, PATH changes and background
    commands.
  condition: >
    ((file_written_or_replaced and (basename(fs.path.written) in (user_shell_startup_files) or fs.path.written pmatch (global_shell_startup_files) or fs.path.written endswith /.ssh/rc))
     or (moved_into_place and fs.path.written endswith /.config/fish))
    and not is_managed_change and not in_build_container and not dotfile_copy_changed
    and not (proc.real_name in (account_tools, mkhomedir_helpe) and is_trusted_program)
  output: Shell startup file changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1546.004]
  overlaps: [Modify Shell Configuration File]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.bashrc, proc.name: tee}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/profile.d/z.sh, proc.name: bash}
      - {evt.type: renameat2, fs.path.written: /home/ann/.bashrc, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /home/ann/.bashrc, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /home/ann/.bashrc, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /home/ann/.bashrc, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /home/ann/.bashrc, proc.name: python3}
      - {evt.type: renameat2, fs.path.written: /home/ann/.config/fish, proc.name: mv}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, container.id: 0123456789ab, evt.is_open_create: true, fs.path.written: /home/ben/.bashrc, proc.trusted_program: /usr/sbin/adduser}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.bashrc, proc.name: bash}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ben/.bashrc, proc.name: useradd, proc.exepath: /usr/sbin/useradd, proc.is_installed: true, proc.trusted_program: /usr/sbin/useradd}

# Python loads such a file only if PYTHONPATH points to it, as it does during pip's isolated builds.
- macro: temporary_file_outside_python_path
  condition: (fs.path.written pmatch (/tmp, /var/tmp) and not fs.path.written contains anyof (/python, -packages/, '<cut>'))

- rule: Python startup file changed
  desc: >
    A process wrote a file that Python runs every time it starts: sitecustomize.py, usercustomize.py, or a .pth file in
    a package directory.
    False positives: test coverage tools.
    What to do: read the file. In a .pth file, lines that start with "import" are executed.
  condition: >
    file_written_or_replaced
    and (basename(fs.path.written) in (sitecustomize.py, usercustomize.py)
         or (fs.path.written glob '*-packages/*.pth'
             and not (basename(proc.exepath) startswith python and proc.is_installed = true and run_from_system_directory)
             and not proc.real_name in (python, platform-python, pip, pip3, uv, conda, mamba, micromamba, tar, rsync)))
    and not (proc.real_name in (file_tree_tools) and is_system_program and not in_container
             and (is_backup_or_audit or fs.path.written regex '/.+/(etc|usr/lib)/python.*'))
    and not temporary_file_outside_python_path
    and not is_managed_change and not in_build_container
  output: Python startup file changed | file=%fs.path.written syscall=%evt.type user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1546.018]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /root/.local/lib/python3.11/site-packages/usercustomize.py, proc.name: bash}
      - {evt.type: rename, fs.path.written: /tmp/pip-build-env-1/lib/python3.11/site-packages/sitecustomize.py, proc.name: pip}
    quiet:
      - {evt.type: rename, fs.path.written: /tmp/pip-build-env-1/site/sitecustomize.py, proc.name: pip}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /srv/venv/lib/python3.11/site-packages/a.pth, proc.name: pip}

- rule: System library changed
  desc: >
    A shared system library, such as a PAM module, was modified or replaced by something other than a package manager.
    Its code runs inside every program that loads it.
    False positives: driver installers.
    What to do: verify the file against its package (debsums, rpm -V) before anyone else logs in, and save a copy of it.
  condition: >
    file_written_or_replaced and fs.path.written pmatch (library_directories) and (fs.path.written endswith .so or fs.path.written contains .so.)
    and not fs.path.written contains anyof (-packages/, /node_modules/, /gems/, /php/)
    and not (proc.real_name startswith ldconfig and is_system_program)
    and not is_managed_change and outside_entrypoint and not in_build_container
  output: System library changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, filesystem, mitre_persistence, mitre_credential_access, T1554, T1574, T1556.003]
  examples:
    fires:
      - {evt.type: renameat2, fs.path.written: /usr/lib/x86_64-linux-gnu/liblzma.so.5.4.1, proc.name: mv}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/lib/x86_64-linux-gnu/security/pam_unix.so, proc.name: cp}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/lib/python3/dist-packages/a.pyc, proc.name: python3}

# Language package managers install commands there. A container that runs a new binary raises an alert of its own.
- macro: local_program_changed_in_container
  condition: >
    (in_container and not proc.server.role exists and not origin.kind = exec
     and (fs.path.written pmatch (/usr/local) or (fs.path.removed pmatch (/usr/local) and not fs.path.written exists)))

- rule: System binary added or changed
  desc: >
    A file in /bin, /usr/bin or a similar directory was written, or moved or linked into place, by something other than
    a package manager. Attackers replace the tools that administrators rely on.
    False positives: installers and "make install".
    What to do: verify the file against its package (debsums, rpm -V), and save a copy of it.
  condition: >
    (file_written_or_replaced or (evt.type in (mkdir, mkdirat) and succeeded)) and fs.path.written pmatch (binary_directories)
    and not is_managed_change and outside_entrypoint and not in_build_container and not local_program_changed_in_container
  output: System binary added or changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, T1554, T1543, T1036.005]
  overlaps: [Write below binary dir, Modify binary dirs, Mkdir binary dirs]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/bin/ssh, proc.name: cp, proc.exepath: /usr/bin/cp}
      - {evt.type: mkdir, fs.path.written: /usr/bin/.x, proc.name: mkdir, proc.exepath: /usr/bin/mkdir}
      - {evt.type: renameat2, fs.path.written: /usr/bin/ssh, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /usr/bin/ssh, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /usr/bin/ssh, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /usr/bin/ssh, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /usr/bin/ssh, proc.name: python3}
      - {evt.type: creat, fd.typechar: f, fs.path.written: /usr/bin/ssh, proc.name: tar}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/bin/ssh.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /usr/bin/ssh, proc.name: cp, proc.exepath: /usr/bin/cp}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/bindings/x, proc.name: cp, proc.exepath: /usr/bin/cp}

- rule: System binary removed or renamed
  desc: >
    A file or directory in /bin, /usr/bin or a similar directory was removed or renamed by something other than a
    package manager. Attackers do this to replace a tool or cover their tracks.
    False positives: installers and "make install".
    What to do: check whether another file has taken its place.
  condition: >
    (file_removed or file_renamed or (evt.type = rmdir and succeeded)) and fs.path.removed pmatch (binary_directories)
    and not is_managed_change and outside_entrypoint and not in_build_container and not local_program_changed_in_container
  output: System binary removed or renamed | file=%fs.path.removed renamed_to=%fs.path.written user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, mitre_persistence, T1036.003, T1070.004]
  overlaps: [Modify binary dirs]
  examples:
    fires:
      - {evt.type: unlinkat, fs.path.removed: /usr/bin/chattr, proc.name: rm, proc.exepath: /usr/bin/rm}
      - {evt.type: rename, fs.path.removed: /usr/bin/ps, fs.path.written: /usr/bin/ps.original, proc.name: mv, proc.exepath: /usr/bin/mv}
    quiet:
      - {evt.type: unlinkat, fs.path.removed: /usr/bin/perl.dpkg-tmp, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}
      - {evt.type: unlinkat, fs.path.removed: /tmp/usr/bin/x, proc.name: rm, proc.exepath: /usr/bin/rm}

- rule: Authentication configuration changed
  desc: >
    The PAM, NSS or SSH server configuration was modified or replaced. A single line is enough to accept any password or
    to log every password.
    False positives: manually installed authentication packages.
    What to do: verify the file against its package before anyone else logs in.
  condition: >
    ((file_written_or_replaced and (fs.path.written pmatch (/etc/pam.d, /etc/pam.conf, /etc/security, /etc/ssh/sshd_config, /etc/ssh/sshd_config.d, /etc/nsswitch.conf)))
     or (moved_into_place and fs.path.written = /etc/ssh))
    and not is_managed_change and outside_entrypoint
    and not (proc.real_name in (pam-auth-update, authselect, authconfig) and is_system_program)
  output: Authentication configuration changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_credential_access, mitre_defense_evasion, T1556.003, T1098]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/pam.d/sshd, proc.name: sed}
      - {evt.type: renameat2, fs.path.written: /etc/pam.d/sshd, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /etc/pam.d/sshd, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /etc/pam.d/sshd, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /etc/pam.d/sshd, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /etc/pam.d/sshd, proc.name: python3}
      - {evt.type: renameat2, fs.path.written: /etc/ssh, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/pam.d/sshd, proc.name: sshd}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/pam.d/sshd.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}

- rule: Sudo policy changed
  desc: >
    The sudo or doas rules were modified, whether with visudo or another program. A single line can give an account
    passwordless root access.
    False positives: administrators granting privileges by hand.
    What to do: look for NOPASSWD entries and for changed defaults such as timestamp_timeout.
  condition: >
    file_written_or_replaced and (fs.path.written in (/etc/sudoers, /etc/doas.conf) or fs.path.written pmatch (/etc/sudoers.d))
    and not (proc.real_name = visudo and is_system_program and (proc.args startswith -c or proc.args startswith --check))
    and not is_managed_change and outside_entrypoint
  output: Sudo policy changed | file=%fs.path.written syscall=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_privilege_escalation, T1548.003]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/sudoers.d/x, proc.name: tee}
      - {evt.type: rename, fs.path.written: /etc/sudoers, proc.name: visudo}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/sudoers.d/README.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}

- macro: account_tool_started
  condition: (program_started and proc.real_name in (useradd, usermod, newusers, gpasswd, chsh, passwd) and user.uid = 0)

- rule: Additional UID 0 account created
  desc: >
    An account was given UID 0. It has full root privileges under a name that nobody is watching.
    False positives: organizations that give each administrator a UID 0 account.
    What to do: lock the account and review its logins. To list all UID 0 accounts, run: awk -F: '$3 == 0' /etc/passwd
  condition: >
    account_tool_started and proc.real_name in (useradd, usermod) and proc.args regex '(.* )?(-[a-zA-Z]*u ?|--uid[ =])0+( .*)?'
    and not run_by_image_builder
  output: Additional UID 0 account created | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, users, mitre_persistence, mitre_privilege_escalation, T1136.001, T1078.003]
  examples:
    fires:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -o -u 0 -g 0 second}
      - {evt.type: execve, proc.name: usermod, proc.args: '-o backdoor -u 0', user.uid: 0}
    quiet:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -u 1000 ann}

- rule: Account granted privileges or login access
  desc: >
    An account was added to a group whose members can become root, or a service account was given a shell or password.
    Attackers use existing accounts as backdoors.
    False positives: administrators granting privileges by hand.
    What to do: review the account's groups, shell and logins.
  condition: >
    account_tool_started
    and (proc.args regex '(.* )?(-[a-zA-Z]*[gG] ?|--(gid|groups)[ =])([^ ]*,)?(0|root|sudo|wheel|admin|docker|lxd|disk|shadow)([, ].*)?'
         or (proc.real_name = gpasswd and proc.args regex '(-[aM]|--add) .* (root|sudo|wheel|admin|docker|lxd|disk|shadow)')
         or (proc.real_name in (usermod, chsh, passwd) and proc.args regex '(.* )?(daemon|bin|sys|games|mail|news|www-data|nginx|apache|tomcat|mysql|postgres|redis|sshd|nobody|ftp)'
             and (proc.args regex '(.* )?(-[sp]|--shell|--password).*' or proc.real_name = passwd) and not proc.args regex '.*(nologin|/false|^-[lS]|--lock|--status).*'))
    and not run_by_trusted_automation and not is_build and not is_entrypoint
  output: Account granted privileges or login access | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, users, mitre_persistence, mitre_privilege_escalation, T1098, T1078.003]
  examples:
    fires:
      - {evt.type: execve, proc.name: usermod, user.uid: 0, proc.args: -aG sudo ann}
      - {evt.type: execve, proc.name: chsh, user.uid: 0, proc.args: --shell /bin/bash nobody}
      - {evt.type: execve, proc.name: usermod, proc.args: 'ann -aG sudo', user.uid: 0}
    quiet:
      - {evt.type: execve, proc.name: usermod, user.uid: 0, proc.args: -aG audio ann}
      - {evt.type: execve, proc.name: usermod, user.uid: 0, proc.args: -s /usr/sbin/nologin www-data}
      - {evt.type: execve, proc.name: passwd, user.uid: 0, proc.args: -S www-data}

- rule: Account created
  desc: >
    A login account was created outside of a package installation.
    False positives: administrators onboarding a colleague.
    What to do: confirm with the login user that they meant to create the account.
  condition: >
    account_tool_started and proc.real_name in (useradd, newusers)
    and not proc.args regex '(.* )?(-D|--defaults|--help)( .*)?|.*(nologin|/false).*'
    and not (proc.args regex '(.* )?(-r|--system) .*' and not proc.args regex '.*/[a-z]*sh( .*)?')
    and not run_by_trusted_automation and not is_build and not is_entrypoint
  output: Account created | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, users, mitre_persistence, T1136.001]
  overlaps: [User mgmt binaries]
  examples:
    fires:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -m ann}
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -r -s /bin/bash x}
    quiet:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: --system shop}

- rule: Password set non-interactively
  desc: >
    In a login session, root set a password from a pipe, file or command-line argument. Attackers' scripts do this to
    take over an account, often locking out its owner.
    False positives: provisioning scripts. Declare their account as automation, or add an exception.
    What to do: find the affected account in the system log, and contact its owner.
  condition: >
    program_started and user.uid = 0 and origin.kind = login
    and (proc.real_name in (chpasswd, newusers) or (proc.real_name = passwd and proc.stdin.type = pipe and not proc.args regex '(.* )?(-[delSuxniw]|--(status|lock|expire)).*')
         or (proc.real_name = usermod and proc.args regex '(.* )?(-p|--password)[ =].*'))
    and not run_by_trusted_automation and not run_by_image_builder
  output: Password set non-interactively | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, process, mitre_persistence, mitre_impact, T1098, T1531]
  examples:
    fires:
      - {evt.type: execve, proc.name: passwd, proc.args: 'root', user.uid: 0, origin.kind: login, proc.stdin.type: pipe}
    quiet:
      - {evt.type: execve, proc.name: passwd, proc.args: 'ann', user.uid: 0, origin.kind: login, proc.stdin.type: file}
      - {evt.type: execve, proc.name: passwd, proc.args: '-S ann', user.uid: 0, origin.kind: login, proc.stdin.type: pipe}

- list: web_roots
  items: [/var/www, /srv/www, /usr/share/nginx, /usr/lib/cgi-bin, /usr/local/apache2/htdocs, /usr/local/tomcat/webapps, /opt/tomcat/webapps, /var/lib/tomcat9/webapps, /var/lib/tomcat10/webapps]

- rule: Script written to a web root
  desc: >
    A shell, download tool or database server wrote a server-side script to a web root, or the web server wrote one to
    an upload directory. This is how web shells are installed.
    False positives: deployments that generate individual pages from a shell.
    What to do: read the file, and search the access log for its name.
  condition: >
    file_written_or_replaced and fs.path.written pmatch (web_roots) and fs.path.written regex '.*[.](php[0-9]?|phtml|phar|jspx?|cgi)'
    and (is_shell or proc.real_name in (cat, tee, base64, download_tools, database_servers)
         or (in_network_service and fs.path.written icontains anyof (/upload, /images/, /media/) and not fs.path.written endswith /index.php))
    and not run_by_trusted_automation and not is_build and not is_entrypoint
  output: Script written to a web root | file=%fs.path.written user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1505.003]
  examples:
    fires:
      - {evt.type: rename, fs.path.written: /var/www/shop/uploads/a.php, proc.name: php-fpm8.4, proc.server.role: server}
    quiet:
      - {evt.type: rename, fs.path.written: /var/www/shop/cache/page.php, proc.name: php-fpm8.4, proc.server.role: server}
      - {evt.type: rename, fs.path.written: /var/www/shop/cart.php, proc.name: rsync}

- rule: Account database changed by unexpected program
  desc: >
    The user, group or password database was modified or replaced by something other than an account management tool.
    Attackers add a second root account to maintain access.
    False positives: custom provisioning scripts.
    What to do: look for UID 0 accounts and changed passwords.
  condition: >
    file_written_or_replaced and fs.path.written in (account_files) and not fs.path.written = /etc/sudoers
    and not (proc.real_name in (account_tools, systemd-firstbo, sssd, sudo, cloud-init) and is_system_program)
    and not is_managed_change and outside_entrypoint and not in_build_container
  output: Account database changed by unexpected program | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: ERROR
  tags: [host, container, filesystem, mitre_persistence, mitre_privilege_escalation, T1136.001]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/passwd, proc.name: bash, proc.exepath: /usr/bin/bash}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/shadow, proc.name: tee, proc.exepath: /usr/bin/tee}
      - {evt.type: renameat2, fs.path.written: /etc/shadow, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /etc/shadow, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /etc/shadow, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /etc/shadow, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /etc/shadow, proc.name: python3}
    quiet:
      - {evt.type: rename, fs.path.removed: /etc/passwd+, fs.path.written: /etc/passwd, proc.name: usermod, proc.exepath: /usr/sbin/usermod, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/passwd, proc.name: id, proc.exepath: /usr/bin/id}

- list: expected_etc_writers
  items: [
    systemd, systemd-network, systemd-resolve, systemd-timedat, systemd-hostnam, systemd-localed, systemd-machine, systemd-tmpfile, systemd-sysuser, systemd-firstbo, systemd-update-, systemctl,
    NetworkManager, nm-dispatcher, dhclient, dhclient-script, dhcpcd, resolvconf, resolvectl, openresolv, netplan, netplan.script, ifup, ifdown, wpa_supplicant, nmcli, wicked,
    ldconfig, ldconfig.real, update-ca-certi, update-ca-trust, trust, locale-gen, update-locale, update-rc.d, update-grub, grub-mkconfig, dracut, update-initramf, ssh-keygen, certbot, acme.sh,
    mandb, cupsd, cups-browsed, chronyd, ntpd, lvm, lvmetad, dmeventd, blkid, mdadm, multipathd, postfix, postmap, postalias, google_guest_ag, waagent, amazon-ssm-agen, tuned, firewalld, ufw,
    iptables-save, etckeeper, tiercel-certs, tiercel-agent, tiercel-aggrega, account_tools
    ]

- macro: etc_file_changed
  condition: (file_written_or_replaced and fs.path.written startswith /etc/)

# Administrators edit these files all the time. Editors and version control keep hidden files next to them.
- macro: is_etc_edit_routine
  condition: (origin.kind = login or fs.path.written contains /.)

- rule: File written under /etc
  desc: >
    A service, scheduled job or running container modified a file under /etc with a program that doesn't normally manage
    configuration. This directory controls accounts, name resolution, trusted certificates and authentication.
    False positives: in-house deployment tools. Declare them as automation, or add their process names to
    expected_etc_writers.
    What to do: compare the file with its last known good version.
  condition: >
    etc_file_changed and not is_etc_edit_routine
    and not (proc.real_name in (expected_etc_writers) and is_system_program)
    and not (moved_into_place and proc.pname in (expected_etc_writers) and proc.trusted_program exists and not in_container
             and proc.aprogram[1] pmatch (system_program_directories))
    and not is_managed_change and not run_by_maintenance_script and not feed_written_by_job
    and ((outside_entrypoint and not in_build_container) or fs.path.written pmatch (/etc/kubernetes))
    and not (is_infrastructure and not fs.path.written pmatch (/etc/kubernetes, /etc/ssh) and not fs.path.written glob '/etc/ld[.-]*')
  output: File written under /etc | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, T1098, T1565.001]
  overlaps: [Write below etc]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/hosts, proc.name: tee, proc.exepath: /usr/bin/tee}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/resolv.conf, proc.name: dhclient, proc.exepath: /tmp/dhclient}
      - {evt.type: renameat2, fs.path.written: /etc/hosts, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /etc/hosts, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /etc/hosts, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /etc/hosts, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /etc/hosts, proc.name: python3}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/app.conf, container.id: 0123456789ab, proc.is_entrypoint: true, container.mounts: '/etc:/etc::true:rprivate'}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, container.id: 0123456789ab, fs.path.written: /etc/ssl/certs/ca-certificates.crt.new, proc.trusted_program: /usr/sbin/update-ca-certificates}
      - {evt.type: rename, fs.path.written: /etc/kubernetes/manifests/a.yaml, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/app.conf, container.id: 0123456789ab, proc.is_entrypoint: true}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/app.conf, proc.trusted_lineage: /usr/bin/buildah}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/resolv.conf, proc.name: dhclient, proc.exepath: /usr/sbin/dhclient, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/tiercel/certs/member.key, proc.name: tiercel-aggrega, proc.exepath: /usr/bin/tiercel-aggregator, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/hosts, proc.name: bash, proc.exepath: /usr/bin/bash, proc.trusted_lineage: [/var/lib/dpkg/info/a.postinst, /usr/bin/dpkg]}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/hosts, proc.name: tee, proc.exepath: /usr/bin/tee}
      - {evt.type: renameat, fs.path.written: /etc/ssl/certs/ca-certificates.crt, proc.name: mv, proc.pname: update-ca-certi, proc.trusted_lineage: /usr/sbin/update-ca-certificates}
      - {evt.type: rename, fs.path.written: /etc/cni/net.d/a.conf, container.id: 0123456789ab, k8s.ns.name: kube-system, container.image.repository: registry.k8s.io/kube-proxy, proc.tty: 0}

- rule: File under /etc edited
  desc: >
    Someone who is logged in modified a file under /etc, or a program modified a hidden file there. The rules for cron,
    services, PAM, accounts and the dynamic loader report those files at a higher priority.
    False positives: administrators and their editors.
    What to do: compare the file with its last known good version.
  condition: >
    etc_file_changed and is_etc_edit_routine
    and not (proc.real_name in (expected_etc_writers) and is_system_program) and not is_service_launcher
    and not is_managed_change and not run_by_maintenance_script and not is_entrypoint and not in_build_container and not feed_written_by_job
  output: File under /etc edited | file=%fs.path.written syscall=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, T1098, T1565.001]
  overlaps: [Write below etc]
  examples:
    fires:
      - {evt.type: renameat2, fs.path.written: /etc/hosts, proc.name: sed, origin.kind: login}
      - {evt.type: renameat2, fs.path.written: /etc/nginx/.nginx.conf.swp, proc.name: vim}
    quiet:
      - {evt.type: renameat2, fs.path.written: /etc/resolv.conf, proc.name: dhclient, proc.exepath: /usr/sbin/dhclient, proc.is_installed: true, origin.kind: login}
