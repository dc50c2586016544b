# Lists and macros for the rules in this directory.
#
# Files load in name order, and later files can override earlier ones. To tune the rules for your environment, don't
# edit these files. Instead, add a file that sorts after them, and use it to extend a list or add an exception:
#
#   - list: expected_outbound_networks
#     items: ['"203.0.113.0/24"']
#     override: {items: append}
#
#   - rule: Sensitive file read by unexpected program
#     exceptions: [{name: backup, fields: proc.exepath, values: [/opt/backup/bin/backup-agent]}]
#     override: {exceptions: append}
#
# Use the lists in 03-declarations.yaml to declare your automation, backups, builds and Kubernetes infrastructure.
#
# Each priority has one meaning:
#
#   Critical         Proof, such as a reverse shell or an escape, or two independent signals
#   Error, Warning   Behavior that is rare in ordinary work for this kind of origin
#   Notice           Behavior that is common in ordinary work, or a guess. Notices add up.
#
# Macros named expected_* match nothing by default. Override them to define exceptions. Process names are truncated to
# 15 bytes, as they are in the kernel.

# ---------------------------------------------------------------------------------------------------------------------
# Programs

- list: shells
  items: [sh, bash, rbash, dash, ash, zsh, ksh, ksh93, mksh, csh, tcsh, fish]

- list: interpreters
  items: [python, python2, python3, perl, ruby, irb, node, nodejs, php, php-cgi, lua, luajit, tclsh, expect, Rscript]

- list: web_servers
  items: [nginx, apache2, httpd, lighttpd, caddy, haproxy, envoy, traefik, varnishd, php-fpm, uwsgi, gunicorn, unicorn, puma, catalina.sh, tomcat]

- list: database_servers
  items: [mysqld, mariadbd, postgres, postmaster, mongod, mongos, redis-server, valkey-server, memcached, clickhouse-serv, influxd, sqlservr, oracle, couchdb, etcd]

- list: package_managers
  items: [
    apt, apt-get, aptitude, dpkg, dpkg-deb, dpkg-preconfigu, dpkg-statoverri, dpkg-divert, unattended-upgr, update-alternat, needrestart,
    rpm, dnf, dnf5, yum, microdnf, packagekitd, rpm-ostree, zypper, apk, pacman, emerge, snapd, flatpak, flatpak-system-
    ]

# Package managers whose child processes may modify the system. For apt and dpkg, see debian_package_scripts.
- list: package_manager_programs
  items: [
    /usr/bin/rpm, /bin/rpm, /usr/bin/dnf5, /usr/bin/microdnf, /usr/libexec/packagekitd, /usr/bin/rpm-ostree, /usr/bin/zypper,
    /sbin/apk, /usr/bin/apk, /usr/bin/pacman, /usr/lib/snapd/snapd, /usr/libexec/snapd/snapd, /usr/libexec/flatpak-system-helper,
    /usr/bin/dnf, /usr/bin/dnf-3, /usr/bin/dnf4, /usr/bin/dnf-automatic, /usr/bin/yum, /usr/bin/emerge,
    /bin/dnf, /bin/dnf-3, /bin/dnf4, /bin/yum
    ]

- list: apt_programs
  items: [/usr/bin/apt, /usr/bin/apt-get, /usr/bin/aptitude, /usr/bin/unattended-upgrade]

- list: debian_package_managers
  items: [apt_programs, /usr/bin/dpkg]

# Maintainer scripts and installed hooks. apt and dpkg also run any command that an option, a variable or a private
# configuration file names, so their other children aren't trusted.
- list: debian_package_scripts
  items: [
    /var/lib/dpkg/info, /var/lib/dpkg/tmp.ci, /etc/apt, /usr/sbin/dpkg-preconfigure, /usr/lib/needrestart, /usr/lib/update-notifier,
    /usr/bin/apt-listchanges, /usr/bin/debsums, /usr/bin/etckeeper, /usr/share/rkhunter/scripts
    ]

- list: configuration_managers
  items: [ansible, ansible-playboo, puppet, puppet-agent, chef-client, cinc-client, salt-minion, salt-call, cf-agent, cloud-init]

# Executables and install directories of configuration management tools that run on the managed host.
- list: configuration_manager_programs
  items: [
    /usr/bin/ansible-playbook, /usr/bin/ansible-pull, /usr/local/bin/ansible-playbook, /usr/local/bin/ansible-pull, /usr/bin/puppet, /opt/puppetlabs,
    /usr/bin/chef-client, /opt/chef, /opt/cinc, /usr/bin/salt-minion, /usr/bin/salt-call, /opt/saltstack, /usr/sbin/cf-agent, /var/cfengine/bin, /usr/bin/cloud-init
    ]

# Runtimes that do part of their work inside the container that they're starting.
- list: low_level_runtimes
  items: [runc, buildkit-runc, crun, youki, lxc-start, lxc-attach, systemd-nspawn]

# runc renames itself twice while entering a container. The bracketed names are those stages.
- list: container_runtimes
  items: [
    dockerd, docker, docker-proxy, docker-init, containerd, containerd-shim, ctr, nerdctl, buildkitd, low_level_runtimes,
    '"runc:[0:PARENT]"', '"runc:[1:CHILD]"', '"runc:[2:INIT]"', conmon, conmonrs, crio, podman, buildah, kubelet, k3s, k3s-server, k3s-agent,
    cri-dockerd, lxd, incusd
    ]

- list: image_builders
  items: [/usr/bin/buildah, /usr/bin/podman, /usr/bin/dockerd, /usr/sbin/dockerd, /usr/bin/buildkitd, /usr/local/bin/buildkitd]

- list: account_tools
  items: [
    useradd, userdel, usermod, groupadd, groupdel, groupmod, adduser, addgroup, deluser, delgroup, newusers, passwd, chpasswd, chgpasswd,
    gpasswd, chage, chsh, chfn, vipw, vigr, visudo, pwck, grpck, pwconv, pwunconv, grpconv, grpunconv, systemd-sysuser, systemd-homed, unix_update
    ]

# Exempt programs that copy or write whatever their input says. They're trusted only where scripts are.
- list: scriptable_programs
  items: [systemd-tmpfile, systemd-sysuser, systemd-firstbo, newusers, openssl]

- list: login_programs
  items: [login, su, sudo, doas, pkexec, sshd, sshd-session, sshd-auth, gdm-session-wor, lightdm, sddm-helper, systemd, systemd-logind, systemd-user-ru, '"(systemd)"', polkitd, polkit-agent-he, accounts-daemon, runuser, newgrp, sg, cron, crond, atd, unix_chkpwd, vsftpd, dovecot, auth, saslauthd, sssd, sssd_pam, samba, smbd, xrdp-sesman, screen, tmux, vlock, swaylock, i3lock]

# Programs that copy, unpack or prune whole directory trees.
- list: file_tree_tools
  items: [cp, mv, rm, rsync, rsnapshot, rdiff-backup, rclone, tar, bsdtar, cpio, unzip, unsquashfs, git, restic, borg, duplicity, podman, buildah, skopeo, umoci]

# Scripts that distributions ship to maintain the system. They run many ordinary tools.
- list: maintenance_scripts
  items: [
    /usr/sbin/mkinitramfs, /usr/sbin/update-initramfs, /usr/bin/dracut, /usr/sbin/grub-mkconfig, /usr/sbin/grub2-mkconfig, /usr/sbin/dkms,
    /usr/sbin/update-ca-certificates, /usr/sbin/logrotate, /usr/bin/logrotate, /usr/bin/etckeeper, /usr/sbin/needrestart, /usr/sbin/augenrules,
    /usr/sbin/firewalld, /usr/sbin/ufw, /usr/sbin/netfilter-persistent, /usr/lib/postfix/sbin/postfix-script, /usr/libexec/postfix/postfix-script
    ]

- list: debuggers
  items: [gdb, gdbserver, lldb, lldb-server, strace, ltrace, rr, dlv, perf, valgrind, sysdig, bpftrace, uftrace, apport, systemd-coredum, abrt-hook-ccpp, criu, drkonqi, crashpad_handle, jmap, jstack, py-spy, rbspy]

- list: file_transfer_tools
  items: [curl, wget, scp, sftp, rsync, ftp, lftp, tftp, aria2c, axel, rclone]

- list: network_reconnaissance_tools
  items: [nmap, zmap, masscan, rustscan, hping3, arp-scan, netdiscover, fping, tcpdump, tshark, dumpcap, ngrep, ettercap, bettercap, responder, dsniff, arpspoof, netsniff-ng]

- list: discovery_commands
  items: [
    id, whoami, groups, who, w, last, lastlog, getent, uname, hostname, hostnamectl, lsb_release, uptime, lscpu, lsblk, lsmod, dmidecode, ps, pstree, lsof,
    ip, ifconfig, route, arp, netstat, ss, dpkg-query, getcap, capsh, sestatus, aa-status, docker, crictl, kubectl, findmnt
    ]

- list: download_tools
  items: [curl, wget, wget2, ftp, lftp, tftp, aria2c, axel]

# Programs other than web and database servers that read private keys at startup.
- list: key_readers
  items: [
    master, smtpd, tlsmgr, exim4, exim, dovecot, imap-login, pop3-login, slapd, openvpn, stunnel4, stunnel, mosquitto, beam.smp, vsftpd, proftpd, pure-ftpd, charon, charon-systemd, pluto,
    cupsd, cockpit-tls, prosody, ejabberd, unbound, named, dockerd, wg, wg-quick, systemd-network, NetworkManager, certbot, acme.sh, dehydrated, openssl, update-ca-certi,
    kubeadm, kubelet, kube-apiserver, kube-controller, kube-scheduler, k3s, k3s-server, rke2, tiercel-agent, tiercel-aggrega
    ]

# Tools that connect a program or a port to the network, such as netcat.
- list: relay_tools
  items: [nc, ncat, netcat, nc.openbsd, nc.traditional, socat, telnet, cryptcat, chisel, ligolo-ng, pwncat, frpc, ngrok]

- list: miner_programs
  items: [xmrig, xmr-stak, minerd, cpuminer, cgminer, bfgminer, ethminer, phoenixminer, t-rex, lolMiner, nbminer, gminer, claymore, ccminer, teamredminer, nanominer, kdevtmpfsi, kinsing]

# Programs other than cat and grep that can print a file.
- list: text_filters
  items: [head, tail, tac, nl, rev, sort, shuf, uniq, cut, paste, fold, fmt, pr, expand, sed, awk, mawk, gawk, base32, base64, basenc, xxd, od, hexdump, strings, iconv]

# Programs that don't normally use the network.
- list: non_network_programs
  items: [text_filters, ls, cat, cp, mv, rm, ln, chmod, chown, mkdir, touch, dd, df, du, ps, top, id, whoami, uname, date, sleep, wc, tr, grep, egrep, find, xargs, tee, md5sum, sha1sum, sha256sum, gzip, gunzip, bzip2, xz, zstd, tar, cpio, file, stat, env, true, "false"]

- list: systemd_programs
  items: [
    /usr/lib/systemd/systemd, /lib/systemd/systemd,
    /x86_64-bottlerocket-linux-gnu/sys-root/usr/lib/systemd/systemd, /aarch64-bottlerocket-linux-gnu/sys-root/usr/lib/systemd/systemd
    ]

- list: systemd_executor_programs
  items: [
    /usr/lib/systemd/systemd-executor, /lib/systemd/systemd-executor,
    /x86_64-bottlerocket-linux-gnu/sys-root/usr/lib/systemd/systemd-executor, /aarch64-bottlerocket-linux-gnu/sys-root/usr/lib/systemd/systemd-executor
    ]

# ---------------------------------------------------------------------------------------------------------------------
# Directories and files

- list: library_directories
  items: [/lib, /lib32, /lib64, /usr/lib, /usr/lib32, /usr/lib64, /usr/libexec]

- list: binary_directories
  items: [/bin, /sbin, /usr/bin, /usr/sbin, /usr/local/bin, /usr/local/sbin]

# Directories that only root can write to.
- list: system_program_directories
  items: [/bin, /sbin, /lib, /lib64, /usr, /opt, /snap, /nix/store, /run/current-system, /var/lib/dpkg/info]

# Additional program directories used by Bottlerocket, NixOS, Flatcar, Fedora CoreOS, snap on Fedora, k3s, RKE2, k0s and
# minikube. On other systems, only root can create them. They're trusted only on the host, because a container can mount
# a writable volume at any of these paths.
- list: host_program_directories
  items: [
    /x86_64-bottlerocket-linux-gnu/sys-root/usr, /aarch64-bottlerocket-linux-gnu/sys-root/usr, /run/wrappers, /oem/bin, /var/usrlocal, /var/lib/snapd/snap,
    /var/lib/rancher/k3s/data, /var/lib/rancher/rke2/data, /var/lib/k0s/bin, /var/lib/minikube/binaries
    ]

- list: root_owned_directories
  items: [/etc, /usr, /boot, /root, /var/log, binary_directories, library_directories]

# A path that is too deep to resolve has <cut> after its mount point. It counts if it could be in one of the others.
- list: temp_directories
  items: [/tmp, /var/tmp, /dev/shm, /run/user, /dev/mqueue, '"/<cut>"', '"/var/<cut>"', '"/run/<cut>"', '"/dev/<cut>"']

- list: secret_files
  items: [/etc/shadow, /etc/shadow-, /etc/gshadow, /etc/gshadow-, /etc/sudoers, /etc/security/opasswd, /etc/krb5.keytab, /etc/ipsec.secrets]

- list: key_directories
  items: [/etc/ssl/private, /etc/pki/tls/private, /etc/wireguard, /etc/kubernetes/pki, /etc/letsencrypt/archive]

- list: secret_directories
  items: [/etc/sudoers.d, key_directories]

- list: account_files
  items: [/etc/passwd, /etc/shadow, /etc/group, /etc/gshadow, /etc/sudoers, /etc/subuid, /etc/subgid]

- list: login_and_audit_logs
  items: [
    /var/log/auth.log, /var/log/secure, /var/log/syslog, /var/log/messages, /var/log/kern.log, /var/log/daemon.log, /var/log/cron, /var/log/cron.log,
    /var/log/maillog, /var/log/mail.log, /var/log/user.log, /var/log/ufw.log, /var/log/dpkg.log, /var/log/dnf.log, /var/log/yum.log,
    /var/log/faillog, /var/log/lastlog, /var/log/wtmp, /var/log/btmp, /var/log/wtmp.db, /var/log/lastlog2.db, /run/utmp, /var/run/utmp, /var/log/audit,
    /var/log/journal, /run/log/journal, /var/log/sudo.log, /var/log/sudo-io
    ]

- list: cron_paths
  items: [/etc/crontab, /etc/anacrontab, /etc/cron.d, /etc/cron.hourly, /etc/cron.daily, /etc/cron.weekly, /etc/cron.monthly, /var/spool/cron, /var/spool/anacron, /var/spool/at]

- list: unit_directories
  items: [
    /etc/systemd/system, /etc/systemd/user, /lib/systemd/system, /usr/lib/systemd/system, /usr/lib/systemd/user, /usr/local/lib/systemd, /run/systemd/system, /run/systemd/transient,
    /etc/init.d, /etc/rc.local, /etc/rc.common, /etc/rc.d, /etc/update-motd.d, /etc/udev/rules.d, /lib/udev/rules.d, /usr/lib/udev/rules.d,
    /lib/systemd/system-generators, /usr/lib/systemd/system-generators, /etc/systemd/system-generators
    ]

- list: global_shell_startup_files
  items: [/etc/profile, /etc/profile.d, /etc/bash.bashrc, /etc/bashrc, /etc/zsh, /etc/zshrc, /etc/csh.cshrc, /etc/csh.login, /etc/environment, /etc/fish, /etc/skel]

- list: user_shell_startup_files
  items: [.bashrc, .bash_profile, .bash_login, .bash_logout, .bash_aliases, .profile, .zshrc, .zprofile, .zshenv, .zlogin, .zlogout, .cshrc, .tcshrc, .login, .kshrc, .inputrc, .xprofile, .pam_environment, config.fish]

# How a mount of one of the host's own directories starts in container.mounts.
- list: host_directory_mounts
  items: [
    '",/:"', '",/etc:"', '",/root:"', '",/proc:"', '",/usr:"', '",/var/lib/kubelet:"',
    '",/etc/cron"', '",/etc/pam.d"', '",/etc/ssh:"', '",/etc/sudoers"', '",/var/spool/cron"'
    ]

# Writing to one of these files makes the kernel run a program as root on the host, outside of all namespaces.
- list: kernel_helper_files
  items: [/proc/sys/kernel/core_pattern, /proc/sys/kernel/modprobe, /proc/sys/kernel/hotplug, /sys/kernel/uevent_helper, /proc/sys/fs/binfmt_misc/register, /proc/sysrq-trigger]

# ---------------------------------------------------------------------------------------------------------------------
# Networks and ports

- list: private_networks
  items: ['"10.0.0.0/8"', '"172.16.0.0/12"', '"192.168.0.0/16"', '"100.64.0.0/10"', '"169.254.0.0/16"', '"127.0.0.0/8"', '"fc00::/7"', '"fe80::/10"', '"::1/128"']

# Destinations that any program may connect to. The list can't be empty, so it defaults to an address reserved for
# documentation.
- list: expected_outbound_networks
  items: ['"192.0.2.1/32"']

- list: expected_interpreter_ports
  items: [80, 443, 3000, 3001, 4000, 5000, 5001, 8000, 8001, 8008, 8080, 8081, 8082, 8088, 8090, 8443, 8888, 9000, 9090, 9091, 9100]

# An upload to one of these ports may be leaving your network, even if its address is private.
- list: proxy_ports
  items: [1080, 3128, 8118, 9050]

- list: mining_pool_ports
  items: [3333, 4444, 5555, 5556, 7777, 9999, 14433, 14444, 20535, 45560, 45700]

- list: cloud_metadata_addresses
  items: ['"169.254.169.254"', '"169.254.170.2"', '"100.100.100.200"', '"fd00:ec2::254"']

# ---------------------------------------------------------------------------------------------------------------------
# Events

# Never matches, because event numbers start at 1.
- macro: never_true
  condition: (evt.num = 0)

- macro: succeeded
  condition: (not evt.failed = true)

- macro: program_started
  condition: (evt.type in (execve, execveat) and not evt.failed = true)

- macro: file_opened_for_reading
  condition: (evt.type in (open, openat, openat2, open_by_handle_at) and evt.is_open_read = true and fd.typechar = 'f' and not evt.failed = true)

- macro: file_opened_for_writing
  condition: (((evt.type in (open, openat, openat2, open_by_handle_at) and (evt.is_open_write = true or evt.is_open_truncate = true)) or evt.type = creat) and fd.typechar = 'f' and not evt.failed = true)

- macro: file_removed
  condition: (evt.type in (unlink, unlinkat) and not evt.failed = true)

- macro: file_renamed
  condition: (evt.type in (rename, renameat, renameat2) and not evt.failed = true)

- macro: hard_link_created
  condition: (evt.type in (link, linkat) and not evt.failed = true)

- macro: symbolic_link_created
  condition: (evt.type in (symlink, symlinkat) and not evt.failed = true)

# A file or an entire directory was renamed or linked to fs.path.written.
- macro: moved_into_place
  condition: (evt.type in (rename, renameat, renameat2, link, linkat, symlink, symlinkat) and succeeded)

# Any operation that changes the contents of fs.path.written.
- macro: file_written_or_replaced
  condition: (file_opened_for_writing or moved_into_place or (evt.type in (mknod, mknodat, truncate) and succeeded))

# Operations that discard the previous contents.
- macro: file_overwritten
  condition: ((file_opened_for_writing and evt.arg.flags contains O_TRUNC) or moved_into_place or (evt.type in (creat, truncate) and succeeded))

# A non-blocking connect returns EINPROGRESS.
- macro: connection_opened
  condition: (evt.type = connect and fd.typechar in ('4', '6') and (evt.rawres >= 0 or evt.res = EINPROGRESS))

# Resolvers connect UDP sockets to an unspecified address, or to none, when they choose a source address.
- macro: has_public_destination
  condition: (fd.snet exists and not fd.sip in ("0.0.0.0", "::") and not fd.snet in (private_networks))

- macro: public_connection_opened
  condition: (connection_opened and not fd.sport = 53 and has_public_destination and not fd.snet in (expected_outbound_networks))

- macro: data_left_network
  condition: (evt.type = upload and (has_public_destination or fd.sport in (proxy_ports)) and not fd.snet in (expected_outbound_networks))

# Far more than requests and handshakes take. A tree's total catches an upload that is split over many commands.
- macro: sizable_upload
  condition: (data_left_network and (evt.rawarg.total >= 200000 or evt.rawarg.tree_total >= 1000000))

# With TCP Fast Open, the first send establishes the connection.
- macro: address_changed
  condition: (evt.type in (sendto, sendmsg, sendmmsg) and fd.typechar in ('4', '6') and fd.name_changed = true and (evt.rawres >= 0 or evt.res = EINPROGRESS))

# ---------------------------------------------------------------------------------------------------------------------
# Processes

- macro: in_container
  condition: (container.id != host)

- macro: mounts_host_directory
  condition: (concat(',', container.mounts) contains anyof (host_directory_mounts))

# GKE nodes keep programs in /home/kubernetes/bin. Elsewhere a user could own it, so also check proc.is_installed.
- macro: run_from_system_directory
  condition: >
    (proc.exepath pmatch (system_program_directories)
     or (not in_container and proc.exepath pmatch (host_program_directories, /home/kubernetes/bin)))

- macro: is_shell
  condition: (proc.name in (shells) or proc.real_name in (shells))

- macro: is_interpreter
  condition: >
    (proc.name in (interpreters) or proc.real_name in (interpreters)
     or proc.exepath glob '/usr/*bin/python*' or proc.exepath glob '/usr/*bin/perl*' or proc.exepath glob '/usr/*bin/ruby*' or proc.exepath glob '/usr/*bin/php*' or proc.exepath glob '/usr/*bin/node*'
     or proc.exepath startswith /usr/libexec/platform-python)

# A system directory proves nothing if a user mounted the program there, or gave it their own library or script.
- macro: runs_custom_code
  condition: (not run_from_system_directory or (proc.is_installed = false and not in_container))

# For example, `python3 -c`, `perl -e` or `php -r`.
- macro: runs_inline_code
  condition: (is_interpreter and proc.args regex '(-[^ ]+ )*-[a-zA-Z]*[cer] .*' and not proc.script exists)

- macro: is_upload_command
  condition: >
    ((proc.real_name in (curl, wget) and proc.args regex '(.* )?(-[a-zA-Z]*T|--upload-file|--post-file|--body-file|[^ ]*@[-/.]|(-[a-zA-Z]*[dF]|--data[a-z-]*|--form|--json) ?([^ =]*=)?[@<]).*')
     or (proc.real_name in (relay_tools) and proc.stdin.type in (pipe, file) and not proc.stdin.name startswith /dev/))

# A shell or interpreter that was given neither a script nor inline code.
- macro: runs_code_from_stdin
  condition: >
    (((is_shell or basename(proc.exepath) in (shells)) and proc.args regex '([a-z]*sh( |$))?(([-+][a-bd-z]*|--[a-z]+|pipefail|/dev/stdin)( |$))*((-[a-z]*s|/dev/stdin)( .*)?)?')
     or (is_interpreter and proc.args regex '(-[BEISiuw]+( |$))*((-|/dev/stdin)( .*)?)?'))
