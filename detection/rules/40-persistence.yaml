# Persistence: keys, scheduled jobs, services, libraries, startup files, system directories.

- rule: SSH login key added
  desc: >
    A file with authorized SSH keys was changed or replaced. The owner of the private key can log in, even after
    passwords have been changed.
    False positives: provisioning agents and ssh-copy-id.
    What to do: compare the file with the keys that you manage. The login user of the process added the key.
  condition: >
    ((put_into_place and (fs.path.written glob '*/.ssh/authorized_keys*' or fs.path.written pmatch (/etc/ssh/authorized_keys, /etc/ssh/authorized_keys.d)))
     or (moved_into_place and fs.path.written endswith /.ssh))
    and not run_by_administration
    and not (proc.name in (google_guest_ag, waagent, amazon-ssm-agen, cloud-init) and is_genuine)
  output: SSH login key added | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1098.004]
  twins: [Adding ssh keys to authorized_keys]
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
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.ssh/authorized_keys, proc.name: sshd}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.ssh/known_hosts, proc.name: ssh}

- rule: Scheduled job changed
  desc: >
    A crontab or a file in a cron directory was changed, or a timer was created with systemd-run. Attackers use
    scheduled jobs to restart their programs after a cleanup or a reboot.
    False positives: users who run crontab -e. Packages and configuration management are not reported.
    What to do: check the new job and the program that it starts.
  condition: >
    ((put_into_place and fs.path.written pmatch (schedule_directories))
     or (moved_into_place and fs.path.written = /var/spool)
     or (program_started and proc.name = systemd-run and proc.args contains anyof (--on-calendar, --on-boot, --on-unit-)))
    and not run_by_administration
    and not (proc.name in (cron, crond, anacron, atd) and is_genuine)
  output: Scheduled job changed | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_persistence, mitre_execution, T1053.002, T1053.003, T1053.006]
  twins: [Schedule Cron Jobs]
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
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /var/spool/anacron/cron.daily, proc.name: anacron, proc.exepath: /usr/sbin/anacron}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/cron.d/php.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/cron.d/php, proc.name: cat}

- rule: Hook of a package manager changed
  desc: >
    A file was changed from which a package manager takes commands or plugins. They run as root at each installation or
    update.
    False positives: administrators who configure a proxy or a mirror.
    What to do: look for Pre-Invoke, Post-Invoke or program code in the file.
  condition: >
    put_into_place and fs.path.written pmatch (/etc/apt/apt.conf, /etc/apt/apt.conf.d, /etc/dpkg/dpkg.cfg.d, /etc/dnf/plugins, /etc/yum/pluginconf.d, /usr/lib/yum-plugins, /etc/apk/commit_hooks.d, /etc/pacman.d/hooks)
    and not run_by_administration and not is_container_runtime and not run_by_image_builder and not container_is_starting
  output: Hook of a package manager changed | file=%fs.path.written call=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_persistence, T1546.016]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/apt/apt.conf.d/99x, proc.name: tee}
      - {evt.type: renameat2, fs.path.written: /etc/apk/commit_hooks.d/x, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/apt/apt.conf.d/20auto.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/apt/sources.list, proc.name: tee}

- rule: Boot file changed
  desc: >
    A kernel, one of its modules, an initial RAM disk or the configuration of the boot loader was changed outside of a
    package installation. Such code runs before any protection.
    False positives: administrators who run update-grub or update-initramfs.
    What to do: compare the file with its package before the next reboot.
  condition: >
    put_into_place
    and (fs.path.written pmatch (/boot, /efi, /etc/grub.d, /etc/default/grub, /etc/initramfs-tools, /etc/dracut.conf.d, /usr/lib/dracut/modules.d)
         or (fs.path.written pmatch (/lib/modules, /usr/lib/modules) and fs.path.written contains .ko and not proc.aname = dkms))
    and not (proc.name in (grub-editenv, grub2-editenv, bootctl, fwupd) and is_genuine)
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
  output: Boot file changed | file=%fs.path.written call=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, T1542]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /boot/grub/grub.cfg, proc.name: tee}
      - {evt.type: renameat2, fs.path.written: /boot/initrd.img, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /boot/vmlinuz-6.1.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /boot/grub/grubenv, proc.name: grub-editenv, proc.exepath: /usr/bin/grub-editenv}

- rule: Autostart entry changed
  desc: >
    An autostart entry of a desktop was changed. Its command runs at each graphical login.
    False positives: applications that the user has set to start automatically.
    What to do: check the line Exec of the entry.
  condition: >
    put_into_place and (fs.path.written contains /.config/autostart/ or fs.path.written pmatch (/etc/xdg/autostart))
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
  output: Autostart entry changed | file=%fs.path.written call=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_persistence, T1547.013]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.config/autostart/x.desktop, proc.name: tee}
      - {evt.type: renameat2, fs.path.written: /etc/xdg/autostart/x.desktop, proc.name: mv}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ann/.config/user-dirs.dirs, proc.name: tee}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/xdg/autostart/a.desktop.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}

- rule: Root certificate added
  desc: >
    A certificate was put where the system takes its trusted authorities from. Its owner can read and change all TLS
    connections of this system.
    False positives: administrators who install the authority of their company.
    What to do: check subject and fingerprint of the certificate.
  condition: >
    put_into_place and (fs.path.written pmatch (/usr/local/share/ca-certificates, /usr/share/ca-certificates, /etc/pki/ca-trust/source, /etc/pki/trust/anchors)
                        or (fs.path.written = /etc/ssl/certs/ca-certificates.crt and not proc.pname = update-ca-certi and not proc.name = update-ca-certi))
    and not run_by_administration and not is_container_runtime and not run_by_image_builder and not container_is_starting
  output: Root certificate added | file=%fs.path.written call=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_defense_evasion, T1553.004]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/local/share/ca-certificates/x.crt, proc.name: tee}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/ssl/certs/ca-certificates.crt, proc.name: tee}
    quiet:
      - {evt.type: renameat2, fs.path.written: /etc/ssl/certs/ca-certificates.crt, proc.name: mv, proc.pname: update-ca-certi}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/share/ca-certificates/a.crt.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}

- rule: Service unit or start script changed
  desc: >
    A systemd unit, a generator, an init script, a rule of udev or a script for the message of the day was changed,
    replaced or linked. It runs without anybody starting it, usually as root.
    False positives: administrators who use an editor. systemctl, packages and configuration management are not
    reported.
    What to do: check ExecStart of the unit and when it was last started.
  condition: >
    ((put_into_place and (fs.path.written pmatch (unit_directories) or fs.path.written glob '*/.config/systemd/user/*'))
     or (moved_into_place and (fs.path.written in (/etc/systemd, /lib/systemd, /usr/lib/systemd) or fs.path.written endswith /.config/systemd or fs.path.written endswith /.config/systemd/user)))
    and not run_by_administration
    and not (proc.name in (systemd, systemctl, snapd, netplan, '(sd-executor)', deb-systemd-hel) and is_genuine and not fs.path.linked pmatch (scratch_directories, /home))
  output: Service unit or start script changed | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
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
    quiet:
      - {evt.type: symlinkat, fs.path.written: /etc/systemd/system/multi-user.target.wants/ssh.service, proc.name: systemctl, proc.exepath: /usr/bin/systemctl}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/systemd/system/kworker.service, proc.name: systemd}

- rule: Loader preload file changed
  desc: >
    /etc/ld.so.preload was changed, replaced or linked. The dynamic loader loads the libraries in this file into every
    dynamically linked program. User-space rootkits use this to hide processes and files.
    False positives: some tracing and hardening products.
    What to do: read the file with a statically linked tool (busybox), because cat may already be manipulated.
  condition: >
    put_into_place and fs.path.written = /etc/ld.so.preload
  output: Loader preload file changed | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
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

- rule: Shell start-up file changed
  desc: >
    A startup file of a shell was changed. Its commands run at every login of the account or of all accounts.
    False positives: users who edit their configuration, and installers.
    What to do: compare the file with the last backup. Check for aliases of sudo and ssh, changes of PATH and background
    commands.
  condition: >
    ((put_into_place and (basename(fs.path.written) in (personal_shell_configuration) or fs.path.written pmatch (global_shell_configuration) or fs.path.written endswith /.ssh/rc))
     or (moved_into_place and fs.path.written endswith /.config/fish))
    and not run_by_administration
    and not is_container_runtime
    and not (proc.name in (account_tools, mkhomedir_helpe) and is_genuine)
  output: Shell start-up file changed | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_persistence, T1546.004]
  twins: [Modify Shell Configuration File]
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
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.bashrc, proc.name: bash}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /home/ben/.bashrc, proc.name: useradd, proc.exepath: /usr/sbin/useradd}

- rule: Start-up file of Python changed
  desc: >
    A file was written that Python runs at every start: sitecustomize.py, usercustomize.py, or a .pth file among its
    packages.
    False positives: tools that measure test coverage.
    What to do: read the file. In a .pth file, the lines that begin with "import" are code.
  condition: >
    put_into_place
    and (basename(fs.path.written) in (sitecustomize.py, usercustomize.py)
         or (fs.path.written glob '*-packages/*.pth' and not is_interpreter and not proc.name in (pip, pip3, uv, conda, mamba, micromamba, tar, rsync)))
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
  output: Start-up file of Python changed | file=%fs.path.written call=%evt.type user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1546.018]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /root/.local/lib/python3.11/site-packages/usercustomize.py, proc.name: bash}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /srv/venv/lib/python3.11/site-packages/a.pth, proc.name: pip}

- rule: System library changed
  desc: >
    A shared library of the system, such as a PAM module, was changed or replaced by a program that is not a package
    manager. Its code runs inside every program that loads it.
    False positives: installers of drivers.
    What to do: verify the package that contains the file (debsums, rpm -V) before the next login, and copy the new
    file.
  condition: >
    put_into_place and fs.path.written pmatch (library_directories) and (fs.path.written endswith .so or fs.path.written contains .so.)
    and not fs.path.written contains anyof (-packages/, /node_modules/, /gems/, /php/)
    and not (proc.name startswith ldconfig and is_genuine)
    and not run_by_administration and not is_container_runtime and not run_by_image_builder
  output: System library changed | file=%fs.path.written call=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, filesystem, mitre_persistence, mitre_credential_access, T1554, T1574, T1556.003]
  examples:
    fires:
      - {evt.type: renameat2, fs.path.written: /usr/lib/x86_64-linux-gnu/liblzma.so.5.4.1, proc.name: mv}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/lib/x86_64-linux-gnu/security/pam_unix.so, proc.name: cp}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/lib/python3/dist-packages/a.pyc, proc.name: python3}

- rule: Program directory written
  desc: >
    A file in /bin, /usr/bin or a similar directory was changed, or added by a rename or link, by a program that is not
    a package manager. Attackers replace tools that administrators use.
    False positives: "make install" and installers.
    What to do: verify the package that contains the file (debsums, rpm -V) and copy the new file.
  condition: >
    (put_into_place or (evt.type in (mkdir, mkdirat) and succeeded)) and fs.path.written pmatch (binary_directories)
    and not run_by_administration
    and not is_container_runtime
    and not run_by_image_builder
  output: Program directory written | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, T1554, T1543, T1036.005]
  twins: [Write below binary dir, Modify binary dirs, Mkdir binary dirs]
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
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/bin/ssh.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /usr/bin/ssh, proc.name: cp, proc.exepath: /usr/bin/cp}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /usr/bindings/x, proc.name: cp, proc.exepath: /usr/bin/cp}

- rule: Program removed or renamed
  desc: >
    A file or directory in /bin, /usr/bin or a similar directory was removed or renamed by a program that is not a
    package manager. Attackers do this to replace a tool or to remove traces.
    False positives: as for the rule "Program directory written".
    What to do: check whether another file now has the original name.
  condition: >
    (file_removed or file_renamed or (evt.type = rmdir and succeeded)) and fs.path.removed pmatch (binary_directories)
    and not run_by_administration
    and not is_container_runtime
    and not run_by_image_builder
  output: Program removed or renamed | file=%fs.path.removed renamed_to=%fs.path.written user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_defense_evasion, mitre_persistence, T1036.003, T1070.004]
  twins: [Modify binary dirs]
  examples:
    fires:
      - {evt.type: unlinkat, fs.path.removed: /usr/bin/chattr, proc.name: rm, proc.exepath: /usr/bin/rm}
      - {evt.type: rename, fs.path.removed: /usr/bin/ps, fs.path.written: /usr/bin/ps.original, proc.name: mv, proc.exepath: /usr/bin/mv}
    quiet:
      - {evt.type: unlinkat, fs.path.removed: /usr/bin/perl.dpkg-tmp, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}
      - {evt.type: unlinkat, fs.path.removed: /tmp/usr/bin/x, proc.name: rm, proc.exepath: /usr/bin/rm}

- rule: Login policy changed
  desc: >
    The configuration of PAM or of the SSH server was changed or replaced. A single line can accept any password, or
    record all passwords.
    False positives: authentication packages that were installed manually.
    What to do: verify the package that contains the file before the next login.
  condition: >
    ((put_into_place and (fs.path.written pmatch (/etc/pam.d, /etc/pam.conf, /etc/security, /etc/ssh/sshd_config, /etc/ssh/sshd_config.d, /etc/nsswitch.conf)))
     or (moved_into_place and fs.path.written = /etc/ssh))
    and not run_by_administration
    and not (proc.name in (pam-auth-update, authselect, authconfig) and is_genuine)
    and not is_container_runtime
  output: Login policy changed | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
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
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/pam.d/sshd.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}

- rule: Sudo policy changed
  desc: >
    The rules of sudo or doas were changed, with any program. One line can give an account all rights without a
    password.
    False positives: administrators who grant rights by hand.
    What to do: look for lines with NOPASSWD, and for changed defaults such as timestamp_timeout.
  condition: >
    put_into_place and (fs.path.written in (/etc/sudoers, /etc/doas.conf) or fs.path.written pmatch (/etc/sudoers.d))
    and not (proc.name = visudo and (proc.args startswith -c or proc.args startswith --check))
    and not run_by_administration and not is_container_runtime
  output: Sudo policy changed | file=%fs.path.written call=%evt.type from=%fs.path.removed user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_privilege_escalation, T1548.003]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/sudoers.d/x, proc.name: tee}
      - {evt.type: rename, fs.path.written: /etc/sudoers, proc.name: visudo}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/sudoers.d/README.dpkg-new, proc.name: dpkg, proc.exepath: /usr/bin/dpkg}

# On Red Hat's systems, adduser is a link to useradd.
- macro: is_useradd_named_adduser
  condition: (proc.name = adduser and proc.exepath = /usr/sbin/useradd)

- macro: account_tool_started
  condition: (program_started and (is_useradd_named_adduser or proc.name in (useradd, usermod, newusers, gpasswd, chsh, passwd)) and user.uid = 0)

- rule: Second account of root created
  desc: >
    An account was given the user ID 0. It has all rights of root, under a name that nobody watches.
    False positives: sites that give each administrator such an account.
    What to do: lock the account, and check its logins. List all such accounts with: awk -F: '$3 == 0' /etc/passwd
  condition: >
    account_tool_started and proc.name in (useradd, adduser, usermod) and proc.args regex '(.* )?(-[a-zA-Z]*u ?|--uid[ =])0+( .*)?'
    and not run_by_image_builder
  output: Second account of root created | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, users, mitre_persistence, mitre_privilege_escalation, T1136.001, T1078.003]
  examples:
    fires:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -o -u 0 -g 0 second}
      - {evt.type: execve, proc.name: usermod, proc.args: '-o backdoor -u 0', user.uid: 0}
    quiet:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -u 1000 ann}

- rule: Account given a login or rights
  desc: >
    An account was added to a group whose members can become root, or the account of a service got a shell or a
    password. Attackers return through an account that exists anyway.
    False positives: administrators who grant rights by hand.
    What to do: check the groups, the shell and the logins of the account.
  condition: >
    account_tool_started
    and (proc.args regex '(.* )?(-[a-zA-Z]*[gG] ?|--(gid|groups)[ =])([^ ]*,)?(0|root|sudo|wheel|admin|docker|lxd|disk|shadow)([, ].*)?'
         or (proc.name = gpasswd and proc.args regex '(-[aM]|--add) .* (root|sudo|wheel|admin|docker|lxd|disk|shadow)')
         or (proc.name in (usermod, chsh, passwd) and proc.args regex '(.* )?(daemon|bin|sys|games|mail|news|www-data|nginx|apache|tomcat|mysql|postgres|redis|sshd|nobody|ftp)'
             and (proc.args regex '(.* )?(-[sp]|--shell|--password).*' or proc.name = passwd) and not proc.args regex '.*(nologin|/false|^-[lS]|--lock|--status).*'))
    and not run_by_administration and not run_by_image_builder and not container_is_starting
  output: Account given a login or rights | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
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
    An account that can log in was created outside of a package installation.
    False positives: administrators who add a colleague.
    What to do: check with the login user that the account is wanted.
  condition: >
    account_tool_started and proc.name in (useradd, adduser, newusers)
    and not proc.args regex '(.* )?(-D|--defaults|--help)( .*)?|.*(nologin|/false).*'
    and not (proc.args regex '(.* )?(-r|--system) .*' and not proc.args regex '.*/[a-z]*sh( .*)?')
    and not run_by_administration and not run_by_image_builder and not container_is_starting
  output: Account created | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, users, mitre_persistence, T1136.001]
  twins: [User mgmt binaries]
  examples:
    fires:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -m ann}
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: -r -s /bin/bash x}
    quiet:
      - {evt.type: execve, proc.name: useradd, user.uid: 0, proc.args: --system shop}

- rule: Password set without a prompt
  desc: >
    In a login, root set a password from a pipe, a file or an argument. The scripts of intruders do so to keep an
    account for themselves, and often lock out its owner.
    False positives: scripts that set up a machine. Declare their account as automation, or add an exception.
    What to do: find the account in the system log, and ask its owner.
  condition: >
    program_started and user.uid = 0 and origin.kind = login
    and (proc.name in (chpasswd, newusers) or (proc.name = passwd and proc.stdin.type = pipe and not proc.args regex '(.* )?(-[delSuxniw]|--(status|lock|expire)).*')
         or (proc.name = usermod and proc.args regex '(.* )?(-p|--password)[ =].*'))
    and not run_by_administration and not run_by_image_builder
  output: Password set without a prompt | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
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

- rule: Script written into a web root
  desc: >
    A shell, a download tool or a database wrote a script that the web server runs, or the web server wrote one among
    its uploads. This is how web shells are installed.
    False positives: deployments that create single pages with a shell.
    What to do: read the file, and search the access log for its name.
  condition: >
    put_into_place and fs.path.written pmatch (web_roots) and fs.path.written regex '.*[.](php[0-9]?|phtml|phar|jspx?|cgi)'
    and (is_shell or proc.name in (cat, tee, base64, download_tools, database_servers)
         or (is_below_web_server and fs.path.written icontains anyof (/upload, /images/, /media/) and not fs.path.written endswith /index.php))
    and not run_by_administration and not run_by_image_builder and not container_is_starting
  output: Script written into a web root | file=%fs.path.written user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, T1505.003]
  examples:
    fires:
      - {evt.type: rename, fs.path.written: /var/www/shop/uploads/a.php, proc.name: php-fpm8.4, proc.aname: php-fpm8.4}
    quiet:
      - {evt.type: rename, fs.path.written: /var/www/shop/cache/page.php, proc.name: php-fpm8.4, proc.aname: php-fpm8.4}
      - {evt.type: rename, fs.path.written: /var/www/shop/cart.php, proc.name: rsync}

- rule: Account database changed by unexpected program
  desc: >
    The list of accounts, groups or passwords was changed or replaced by a program that does not
    manage accounts. Attackers add a second root account to keep their access.
    False positives: image builders and custom provisioning scripts.
    What to do: check for accounts with user ID 0, and for new passwords.
  condition: >
    put_into_place and fs.path.written in (account_files) and not fs.path.written = /etc/sudoers
    and not ((proc.name in (account_tools) or proc.name in (systemd-sysuser, systemd-firstbo, sssd, sudo, cloud-init)) and is_genuine)
    and not is_useradd_named_adduser
    and not run_by_administration and not run_by_image_builder
    and not is_container_runtime
  output: Account database changed by unexpected program | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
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
      - {evt.type: rename, fs.path.removed: /etc/passwd+, fs.path.written: /etc/passwd, proc.name: usermod, proc.exepath: /usr/sbin/usermod}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/passwd, proc.name: id, proc.exepath: /usr/bin/id}

- list: expected_etc_writers
  items: [
    systemd, systemd-network, systemd-resolve, systemd-timedat, systemd-hostnam, systemd-localed, systemd-machine, systemd-tmpfile, systemd-sysuser, systemd-firstbo, systemd-update-, systemctl,
    NetworkManager, nm-dispatcher, dhclient, dhclient-script, dhcpcd, resolvconf, openresolv, netplan, ifup, ifdown, wpa_supplicant, nmcli, wicked,
    ldconfig, update-ca-certi, update-ca-trust, trust, locale-gen, update-locale, update-rc.d, update-grub, grub-mkconfig, dracut, update-initramf, ssh-keygen, certbot, acme.sh,
    mandb, cupsd, cups-browsed, chronyd, ntpd, lvm, lvmetad, dmeventd, blkid, mdadm, multipathd, postfix, postmap, newaliases, postalias, google_guest_ag, waagent, amazon-ssm-agen, tuned, firewalld, ufw,
    iptables-save, etckeeper, tiercel-certs
    ]

- rule: File below /etc written
  desc: >
    A file in /etc was changed by a program that does not manage configuration. The directory contains accounts, name
    resolution, trusted certificates and login policies.
    False positives: administrators who use an editor, and local deployment tools. Append the process names to
    expected_etc_writers, or add an exception. More specific rules for cron, services, PAM, accounts and the dynamic
    loader come first. Image builds and the entrypoints of containers are not reported.
    What to do: compare the file with its last known state.
  condition: >
    put_into_place and fs.path.written startswith /etc/
    and not (proc.name in (expected_etc_writers) and is_genuine)
    and not (moved_into_place and proc.name in (ln, mv, sed, openssl) and proc.pname in (expected_etc_writers))
    and not (proc.name in (account_tools) and is_genuine) and not is_useradd_named_adduser
    and not (is_backup_or_audit and (fs.path.written pmatch (/etc/.git) or fs.path.written startswith /etc/.etckeeper or fs.path.written = /etc/.gitignore))
    and not run_by_administration
    and not is_container_runtime
    and not is_agent
    and not (proc.exepath = /usr/bin/tiercel-aggregator and fs.path.written pmatch (/etc/tiercel/certs, /etc/tiercel/admin, /etc/tiercel/aggregator.yaml))
    and not is_service_launcher
    and not run_by_image_builder
    and not (container_is_starting and not fs.path.written pmatch (/etc/ssh, /etc/pam.d, /etc/security) and not fs.path.written glob '/etc/ld[.-]*')
  output: File below /etc written | file=%fs.path.written call=%evt.type from=%fs.path.removed target=%fs.path.linked descriptor=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_persistence, mitre_defense_evasion, T1098, T1565.001]
  twins: [Write below etc]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/hosts, proc.name: tee, proc.exepath: /usr/bin/tee}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/resolv.conf, proc.name: dhclient, proc.exepath: /tmp/dhclient}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/hosts, proc.exepath: /usr/bin/tiercel-aggregator}
      - {evt.type: renameat2, fs.path.written: /etc/hosts, proc.name: mv}
      - {evt.type: linkat, fs.path.written: /etc/hosts, proc.name: ln}
      - {evt.type: symlinkat, fs.path.written: /etc/hosts, proc.name: ln}
      - {evt.type: mknodat, fs.path.written: /etc/hosts, proc.name: mkfifo}
      - {evt.type: truncate, fs.path.written: /etc/hosts, proc.name: python3}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/app.conf, container.id: 0123456789ab, container.duration: 60000000000, proc.sid: 1, proc.tty: 0}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/app.conf, container.id: 0123456789ab, container.duration: 1000000, proc.sid: 14, proc.tty: 0}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/.pwd.lock, proc.name: systemd-executo, proc.exepath: /usr/lib/systemd/systemd-executor, proc.pexepath: /usr/bin/bash}
    quiet:
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/app.conf, container.id: 0123456789ab, container.duration: 1000000, proc.sid: 1, proc.tty: 0}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/app.conf, proc.aexepath: /usr/bin/buildah}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/.pwd.lock, proc.name: '9', proc.exepath: /usr/lib/systemd/systemd-executor, proc.pexepath: /usr/lib/systemd/systemd, proc.aname: systemd}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/resolv.conf, proc.name: dhclient, proc.exepath: /usr/sbin/dhclient}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/tiercel/certs/member.key, proc.exepath: /usr/bin/tiercel-aggregator}
      - {evt.type: openat, evt.is_open_write: true, fd.typechar: f, fs.path.written: /etc/hosts, proc.name: bash, proc.exepath: /usr/bin/bash, proc.aexepath: /usr/bin/dpkg}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/hosts, proc.name: tee, proc.exepath: /usr/bin/tee}
      - {evt.type: renameat, fs.path.written: /etc/ssl/certs/ca-certificates.crt, proc.name: mv, proc.pname: update-ca-certi}
