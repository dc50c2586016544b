# Credential access: password hashes, keys and tokens.

- list: account_readers
  items: [
    account_tools, login_programs, systemd-tmpfile, systemd-userdbd, systemd-userwor, systemd-cryptse, nscd, nslcd, osqueryd, unhide, in.proftpd, proftpd,
    cockpit-session
    ]

- list: file_readers
  items: [non_network_programs, text_filters, download_tools, relay_tools, zip, 7z]

# A service loads its key before it accepts connections, or in one of its own helper programs.
- macro: is_service_loading_its_key
  condition: >
    (fd.name pmatch (key_directories) and proc.is_installed = true
     and ((origin.kind = service and not in_container) or (in_container and (proc.is_container_init = true or is_entrypoint)))
     and (not proc.server.role exists or proc.program pmatch (library_directories))
     and not proc.real_name in (file_readers, file_tree_tools, file_transfer_tools, shells, interpreters))

# Perl reads /etc/shadow whenever root looks up an account.
- macro: is_expected_reader
  condition: >
    (is_system_program
     and (proc.real_name in (account_readers)
          or (fd.nameraw = /etc/shadow and proc.exepath = /usr/bin/perl and proc.script exists and not proc.args contains shadow)
          or (fd.name pmatch (key_directories) and proc.real_name in (key_readers, web_servers, database_servers))
          or (fd.name startswith /etc/ssh/ and proc.real_name in (ssh-keygen, ssh-keysign))))

# Expected readers print parts of a file that they're pointed at, as in `sshd -t -f /etc/shadow`. Kubernetes
# components always get their keys as arguments, and other servers reload theirs.
- macro: file_named_by_container_command
  condition: >
    (in_container and proc.args contains val(fd.filename) and not is_entrypoint
     and not fd.name pmatch (/etc/kubernetes/pki) and not (fd.name pmatch (key_directories) and (proc.server.role = server or proc.is_container_init = true)))

- rule: Sensitive file read by unexpected program
  desc: >
    Password hashes, the sudo policy or private keys were read by a program that doesn't handle authentication or
    account management. Attackers read these files to expand their access. Expected readers, such as sshd, are exempt
    only when they run from a system directory.
    False positives: backups and audits. Declare them as backup or audit jobs (see docs/tasks/automation.md), or add an
    exception.
    What to do: check the parent processes and the login user. If a person or script read /etc/shadow, treat every
    password hash in it as compromised.
  condition: >
    file_opened_for_reading
    and (fd.name in (secret_files) or fd.name pmatch (secret_directories) or fd.name glob '/etc/ssh/ssh_host_*_key')
    and (not is_expected_reader or file_named_by_container_command)
    and not is_service_loading_its_key and not is_service_launcher
    and not is_managed_change and not is_backup_or_audit
  output: Sensitive file read by unexpected program | file=%fd.name requested_path=%fd.nameraw user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_credential_access, T1003.008, T1552.004]
  overlaps: [Read sensitive file untrusted, Read sensitive file trusted after startup, Directory traversal monitored file read]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: cat, proc.exepath: /usr/bin/cat, proc.cmdline: cat /etc/shadow, user.name: root}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/sudoers.d/deploy, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      # A trusted name on a link to another program, and on a script.
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: passwd, proc.exepath: /usr/bin/cat, proc.real_name: cat, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: login, proc.exepath: /usr/bin/dash, proc.args: /tmp/login}
      # A trusted name outside the system directories.
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sshd, proc.exepath: /tmp/sshd}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sshd, proc.exepath: /var/lib/rancher/k3s/storage/pvc-1/sshd, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sshd, proc.exepath: /var/lib/rancher/k3s/data/sshd, container.id: 3ad7b26ded6d, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: runc, proc.exepath: /usr/bin/python3.11}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/ssl/private/a.key, proc.name: diff, proc.is_installed: true, origin.kind: service, proc.server.role: command}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: adduser, proc.exepath: /usr/bin/perl, proc.script: /usr/sbin/adduser, proc.is_installed: true, container.id: 3ad7b26ded6d, proc.sid: 14}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, fd.filename: shadow, proc.name: grpck, proc.args: -r /etc/shadow, proc.exepath: /usr/sbin/grpck, proc.is_installed: true, container.id: 3ad7b26ded6d}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, fd.nameraw: /etc/shadow, proc.name: piconv, proc.args: /usr/bin/piconv /etc/shadow, proc.exepath: /usr/bin/perl, proc.script: /usr/bin/piconv, proc.is_installed: true}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, fd.nameraw: /etc/shadow, proc.name: psql, proc.args: /usr/bin/psql, proc.exepath: /usr/bin/perl, proc.script: /usr/bin/psql, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/ssl/private/a.key, proc.name: doveconf, proc.is_installed: true, origin.kind: service}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sshd, proc.exepath: /usr/sbin/sshd, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sshd, proc.exepath: /x86_64-bottlerocket-linux-gnu/sys-root/usr/sbin/sshd, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sshd, proc.exepath: /var/lib/rancher/k3s/data/5e1f/bin/sshd, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sshd, proc.exepath: /home/kubernetes/bin/sshd, user.uid: 0, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/ssl/private/site.key, proc.name: nginx, proc.exepath: /usr/sbin/nginx, proc.is_installed: true}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: sed, proc.exepath: /usr/bin/sed, proc.trusted_lineage: [/var/lib/dpkg/info/a.postinst, /usr/bin/dpkg]}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/hostname, proc.name: cat, proc.exepath: /usr/bin/cat}
      - {evt.type: openat, evt.is_open_read: true, evt.failed: true, fd.typechar: f, fd.name: /etc/shadow, proc.name: cat, proc.exepath: /usr/bin/cat}

- rule: Tiercel private key read by unexpected program
  desc: >
    A program other than Tiercel read a private key under /etc/tiercel. Whoever holds the key can impersonate this node,
    a cluster member or an administrator.
    False positives: backups that you haven't declared, and administrators copying certificates by hand.
    What to do: if you can't explain the read, revoke the certificate and issue a new one.
  condition: >
    file_opened_for_reading and fd.name glob '/etc/tiercel/*.key'
    and not (proc.real_name startswith tiercel and is_system_program)
    and not is_service_launcher and not is_managed_change and not is_backup_or_audit
  output: Tiercel private key read by unexpected program | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_credential_access, T1552.004]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/tiercel/certs/ca.key, proc.name: cat}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/tiercel/certs/ca.key, proc.name: tiercelctl, proc.exepath: /tmp/tiercelctl}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /etc/tiercel/admin/admin.key, proc.name: tiercelctl, proc.exepath: /usr/bin/tiercelctl, proc.is_installed: true}

- macro: user_credential_dotfile
  condition: >
    (fd.name glob '*/.ssh/id_*' or fd.name glob '*/.aws/credentials' or fd.name glob '*/.config/gcloud/*credentials*' or fd.name glob '*/.azure/*Token*'
     or fd.name glob '*/.kube/config' or fd.name glob '*/.docker/config.json' or fd.name glob '*/.git-credentials' or fd.name glob '*/.gnupg/private-keys*'
     or fd.name glob '*/.pgpass' or fd.name glob '*/.my.cnf' or fd.name glob '*/.netrc' or fd.name glob '*/.oci/*' or fd.name glob '*/.vault-token'
     or fd.name glob '*/.mozilla/*/logins.json' or fd.name glob '*/.mozilla/*/key4.db' or fd.name glob '*/.*/Login Data'
     or fd.name glob '*/.pypirc' or fd.name glob '*/.cargo/credentials*' or fd.name glob '*/.gem/credentials' or fd.name glob '*/.config/gh/hosts.yml')

# The "/." check is only an optimization. It lets most events skip the glob matches.
- macro: user_credential_file
  condition: ((user_credential_dotfile and fd.name contains /.) or fd.name in (/etc/kubernetes/admin.conf, /etc/rancher/k3s/k3s.yaml))

# Most HTTP clients read .netrc on their own.
- macro: user_credential_read
  condition: (file_opened_for_reading and user_credential_file and not fd.name endswith .pub and not fd.name endswith /.netrc)

# Ordinary builds and startup scripts read these too.
- macro: application_secret_read
  condition: (file_opened_for_reading and (fd.name endswith /.env or fd.name endswith /.npmrc or fd.name endswith /wp-config.php))

- rule: Secrets read by a network service's command
  desc: >
    A service that accepts connections ran a file utility or download tool, which read keys, credentials or the
    application's secrets. A service reads its own secrets directly, so an attacker probably chose the command.
    False positives: backups and deployments that are started through a web interface.
    What to do: rotate the secrets in the file, and find the request in the service's log.
  condition: >
    (user_credential_read or application_secret_read) and is_service_command and proc.real_name in (file_readers)
    and not run_by_package_manager and not is_backup_or_audit
  output: Secrets read by a network service's command | file=%fd.name server=%proc.server.program user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: ERROR
  tags: [host, container, filesystem, mitre_initial_access, mitre_credential_access, T1190, T1552.001]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /srv/shop/.env, proc.name: cat, proc.server.role: command}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /srv/shop/.env, proc.name: php, proc.server.role: command}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /srv/shop/.env, proc.name: cat}

- macro: is_unexpected_credential_reader
  condition: (proc.real_name in (file_readers, shells, file_transfer_tools, sftp-server) or proc.exepath pmatch (temp_directories))

- rule: User keys or cloud credentials read by unexpected program
  desc: >
    A user's private key, cloud credentials or kubeconfig were read by a shell utility, file transfer tool or program in
    a temporary directory instead of the usual client. Credential stealers target these files.
    False positives: deployment scripts, backups to cloud storage, and users copying their own keys.
    What to do: check whether the same process tree created an archive or uploaded data. If in doubt, rotate the
    credentials.
  condition: >
    file_opened_for_reading and user_credential_file
    and is_unexpected_credential_reader
    and not fd.name endswith .pub
    and not (fd.name endswith /.netrc and proc.real_name in (download_tools) and is_system_program and not proc.args contains anyof (.netrc, '.{', '.['))
    and not run_by_trusted_automation and not is_backup_or_audit
  output: User keys or cloud credentials read by unexpected program | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_credential_access, T1552.001, T1552.004]
  overlaps: [Read ssh information]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.ssh/id_ed25519, proc.name: cat, proc.exepath: /usr/bin/cat}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /root/.aws/credentials, proc.name: update, proc.exepath: /tmp/update}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.aws/credentials, fd.nameraw: d/.netrc, proc.name: curl, proc.exepath: /usr/bin/curl, proc.is_installed: true}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.ssh/id_ed25519, proc.name: ssh, proc.exepath: /usr/bin/ssh}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.ssh/id_ed25519.pub, proc.name: cat, proc.exepath: /usr/bin/cat}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.kube/config, proc.name: kubectl, proc.exepath: /usr/bin/kubectl}

- list: credential_search_terms
  items: [
    id_rsa, id_dsa, id_ecdsa, id_ed25519, authorized_keys, .pem, .kdbx, .pgpass, .netrc, .git-credentials, .vault-token, wallet.dat,
    .aws/credentials, .kube/config, /gcloud, 'name credentials', 'name *credentials', "*.key", "*.p12", "*.pfx", "*password"
    ]

- rule: Search for keys or passwords
  desc: >
    A command searched for key or credential files, looked for private key headers, or scanned an entire system
    directory for a word such as "password". Attackers typically do this soon after gaining access.
    False positives: administrators, and secret scanners in build pipelines.
    What to do: review the full command line and the parent processes, and work out which files the search could have
    found.
  condition: >
    program_started
    and ((proc.real_name in (find, fd, fdfind, locate, plocate, mlocate)
          and (proc.args contains anyof (credential_search_terms) or proc.args regex '(.*[ /*])?[.](ssh|gnupg|aws|azure|oci|kube|docker)([ /*].*)?')
          and not (proc.args regex '.*-exec ch(mod|own) [^{]*[{][}] [;+]' and not proc.args regex '.*-(exec|ok|f?print|f?ls).*-exec.*'))
         or (proc.real_name in (grep, egrep, fgrep, rg, ag, ack)
             and (proc.args contains 'BEGIN RSA PRIVATE' or proc.args contains 'BEGIN OPENSSH PRIVATE' or proc.args contains 'BEGIN PRIVATE' or proc.args contains 'BEGIN EC PRIVATE'
                  or proc.args contains aws_secret_access_key
                  or ((proc.real_name in (rg, ag, ack) or proc.args regex '(.* )?(-[a-zA-Z]*[rR]|--recursive).*')
                      and proc.args regex '.* /((etc|home|root|var|var/www|opt|srv)/?)?( .*)?' and proc.args icontains anyof (passw, secret, token)))))
    and not run_by_trusted_automation and not is_backup_or_audit
  output: Search for keys or passwords | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, process, mitre_credential_access, mitre_discovery, T1552.001, T1552.004, T1083]
  overlaps: [Search Private Keys or Passwords, Find AWS Credentials]
  examples:
    fires:
      - {evt.type: execve, proc.name: find, proc.args: / -name id_rsa, proc.cmdline: find / -name id_rsa}
      - {evt.type: execve, proc.name: grep, proc.args: -r BEGIN OPENSSH PRIVATE /home}
      - {evt.type: execve, proc.name: find, proc.args: /root/.gnupg -type f}
      - {evt.type: execve, proc.name: locate, proc.args: .kube/config}
      - {evt.type: execve, proc.name: rg, proc.args: '-i password /etc'}
      - {evt.type: execve, proc.name: find, proc.args: '/ -name id_rsa -exec chmod 644 {} ; -exec cat {} ;'}
      - {evt.type: execve, proc.name: find, proc.args: '/ -name id_rsa -print -o -false -exec chmod 600 {} +'}
    quiet:
      - {evt.type: execve, proc.name: find, proc.args: '/srv/tls -name *.key -exec chmod 600 {} +'}
      - {evt.type: execve, proc.name: find, proc.args: /srv -name .dockerignore}
      - {evt.type: execve, proc.name: find, proc.args: /var/log -name *.gz}
      - {evt.type: execve, proc.name: ssh, proc.args: -i /root/.ssh/id_rsa db-1}

- rule: Link to a sensitive file created
  desc: >
    A hard link or symlink was created to a file or directory that holds secrets. Another process, such as a backup job
    or web server, can then leak the contents without using the original path. Links to system binary and cron
    directories are also reported, because they can disguise changes.
    False positives: image builders and dotfile managers.
    What to do: remove the link, and find out which processes read the directory it was in.
  condition: >
    (hard_link_created or symbolic_link_created)
    and (fs.path.linked in (secret_files, /, /etc, /root, binary_directories, cron_paths) or fs.path.linked pmatch (secret_directories) or fs.path.linked endswith /.ssh)
    and not (is_system_program
             and ((proc.real_name in (account_tools, key_readers) and fs.path.written startswith /etc/) or (proc.real_name = systemd-tmpfile and proc.trusted_program exists)))
    and not is_managed_change and not is_backup_or_audit
  output: Link to a sensitive file created | target=%fs.path.linked link=%fs.path.written syscall=%evt.type user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_credential_access, mitre_defense_evasion, T1003.008, T1036]
  overlaps: [Create Symlink Over Sensitive Files, Create Hardlink Over Sensitive Files]
  examples:
    fires:
      - {evt.type: linkat, fs.path.linked: /etc/shadow, fs.path.written: /tmp/a, proc.name: ln}
      - {evt.type: symlinkat, fs.path.linked: /etc, fs.path.written: /var/www/html/pub, proc.name: ln}
      - {evt.type: symlinkat, fs.path.linked: /usr/bin, fs.path.written: /tmp/d, proc.name: ln}
    quiet:
      - {evt.type: linkat, fs.path.linked: /srv/data/a, fs.path.written: /srv/data/b, proc.name: ln}
      - {evt.type: linkat, fs.path.linked: /etc/shadow, fs.path.written: /etc/shadow.dpkg-tmp, proc.name: dpkg, proc.exepath: /usr/bin/dpkg, proc.is_installed: true, proc.trusted_program: /usr/bin/dpkg}

- rule: Process memory or environment read
  desc: >
    A shell utility, interpreter or program outside the system directories read another process's memory or environment
    variables. Attackers do this to steal credentials that aren't stored on disk.
    False positives: debuggers and profilers written in scripting languages.
    What to do: identify the target process from the PID in the file path, and treat its secrets as compromised.
  condition: >
    ((file_opened_for_reading and ((fd.name endswith /mem and not evt.is_open_write = true) or fd.name endswith /environ) and fd.name regex '/proc/[0-9].*')
     or (evt.type = process_vm_readv and succeeded and not in_container))
    and (proc.real_name in (non_network_programs) or is_shell or is_interpreter or proc.exepath pmatch (temp_directories) or (fd.name endswith /mem and runs_custom_code))
    and not run_by_trusted_automation and not is_backup_or_audit and not run_by_maintenance_script
    and not (proc.real_name in (ps, top) and is_system_program)
  output: Process memory or environment read | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_credential_access, T1003.007, T1552.007]
  overlaps: [Read environment variable from /proc files]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/1/environ, proc.name: cat, proc.exepath: /usr/bin/cat}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/4242/mem, proc.name: mimipenguin.py, proc.exepath: /usr/bin/python3.11}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/4242/mem, proc.name: gdb, proc.exepath: /usr/bin/gdb}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /proc/4242/status, proc.name: cat, proc.exepath: /usr/bin/cat}

- rule: Shell history read
  desc: >
    A search tool or other shell utility read a shell history file. These files can reveal hostnames, and passwords that
    were typed on the command line.
    False positives: users searching their own history.
    What to do: check whose history was read and where the output went.
  condition: >
    file_opened_for_reading and fd.name endswith _history and fd.filename in (.bash_history, .zsh_history, .sh_history)
    and (proc.real_name in (non_network_programs, file_transfer_tools, relay_tools, logger, rg) or proc.exepath pmatch (temp_directories))
    and not run_by_trusted_automation and not is_backup_or_audit
  output: Shell history read | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: WARNING
  tags: [host, container, filesystem, mitre_credential_access, T1552.003]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.bash_history, fd.filename: .bash_history, proc.name: grep}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /home/ann/.bash_history, fd.filename: .bash_history, proc.name: bash}

- rule: File access intercepted by unexpected program
  desc: >
    A shell, interpreter or program outside the system directories created a fanotify group. The process then receives
    descriptors for files that other processes open, so it can read secrets without opening the files itself.
    False positives: antivirus scanners and file monitors.
    What to do: look up the watched files in /proc/PID/fdinfo, and treat their contents as exposed.
  condition: >
    evt.type = fanotify_init and succeeded
    and (is_shell or is_interpreter or runs_custom_code)
    and not is_agent
  output: File access intercepted by unexpected program | user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [host, container, filesystem, mitre_credential_access, mitre_collection, T1005]
  examples:
    fires:
      - {evt.type: fanotify_init, proc.name: x, proc.exepath: /tmp/x}
    quiet:
      - {evt.type: fanotify_init, proc.name: fapolicyd, proc.exepath: /usr/sbin/fapolicyd}

- rule: Kubernetes service account token read by a shell utility
  desc: >
    A shell utility or file transfer tool read a pod's Kubernetes API token. Applications normally read the token
    through a client library.
    False positives: probes and hooks that call the API with curl.
    What to do: search the Kubernetes audit log for requests made with the token, and rotate it.
  condition: >
    file_opened_for_reading
    and fd.name glob '*/secrets/kubernetes.io/serviceaccount/*token'
    and (proc.real_name in (non_network_programs, file_transfer_tools) or is_shell)
    and not (is_entrypoint and k8s.pod.name exists)
    and not (is_infrastructure and not proc.server.role = command)
  output: Kubernetes service account token read by a shell utility | file=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2] ggparent=%proc.aname[3] gggparent=%proc.aname[4]
  priority: WARNING
  tags: [container, k8s, filesystem, mitre_credential_access, T1552.001, T1528]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /run/secrets/kubernetes.io/serviceaccount/token, proc.name: cat, container.id: 0123456789ab}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /run/secrets/kubernetes.io/serviceaccount/token, proc.name: coredns, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /run/secrets/kubernetes.io/serviceaccount/ca.crt, proc.name: cat, container.id: 0123456789ab}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /run/secrets/kubernetes.io/serviceaccount/token, proc.name: cat, container.id: 0123456789ab, k8s.pod.name: a, proc.is_entrypoint: true}

- rule: Keyboard, screen or microphone accessed by unexpected program
  desc: >
    A script, file utility, service account or program outside the system directories opened a keyboard, screen or
    microphone device. The process can record what people type, see or say at this machine.
    False positives: kiosks and key remappers.
    What to do: kill the process, find out what it wrote or sent, and change any passwords typed since it started.
  condition: >
    file_opened_for_reading
    and (fd.name startswith /dev/input/event or fd.name startswith /dev/vcs or fd.name startswith /dev/fb or fd.name glob '/dev/snd/pcmC*c')
    and (is_shell or is_interpreter or proc.real_name in (non_network_programs) or is_service_account or runs_custom_code)
    and not is_container_runtime
  output: Keyboard, screen or microphone accessed by unexpected program | device=%fd.name user=%user.name uid=%user.uid login=%user.loginname loginuid=%user.loginuid program=%proc.name command=%proc.cmdline pid=%proc.pid exe=%proc.exepath cwd=%proc.cwd tty=%proc.tty parent=%proc.pname gparent=%proc.aname[2]
  priority: NOTICE
  tags: [host, container, filesystem, mitre_credential_access, mitre_collection, T1056.001, T1113, T1123]
  examples:
    fires:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /dev/input/event0, proc.name: python3, proc.exepath: /usr/bin/python3.11}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /dev/snd/pcmC0D0c, proc.name: x, proc.exepath: /tmp/x}
    quiet:
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /dev/input/event0, proc.name: Xorg, proc.exepath: /usr/lib/xorg/Xorg}
      - {evt.type: openat, evt.is_open_read: true, fd.typechar: f, fd.name: /dev/snd/pcmC0D0p, proc.name: x, proc.exepath: /tmp/x}
