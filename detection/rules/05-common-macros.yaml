# Lists and macros that Falco rules commonly use, so that those rules load without Falco's own rule files. If Falco's
# files are loaded, their definitions replace these. No built-in rule uses these names.

- list: shell_binaries
  items: [sh, bash, dash, ash, zsh, ksh, csh, tcsh]

- list: package_mgmt_binaries
  items: [apt, apt-get, aptitude, dpkg, rpm, dnf, microdnf, yum, zypper, apk, pacman]

- macro: always_true
  condition: (not never_true)

- macro: spawned_process
  condition: (evt.type in (execve, execveat))

- macro: container
  condition: (in_container)

- macro: open_read
  condition: (file_opened_for_reading)

- macro: open_write
  condition: (file_opened_for_writing)

- macro: rename
  condition: (evt.type in (rename, renameat, renameat2))

- macro: remove
  condition: (evt.type in (unlink, unlinkat, rmdir))

- macro: mkdir
  condition: (evt.type in (mkdir, mkdirat))

- macro: chmod
  condition: (evt.type in (chmod, fchmod, fchmodat))

- macro: create_symlink
  condition: (evt.type in (symlink, symlinkat))

- macro: create_hardlink
  condition: (evt.type in (link, linkat))

- macro: modify
  condition: (rename or remove)

- macro: shell_procs
  condition: (proc.name in (shell_binaries))

- macro: package_mgmt_procs
  condition: (proc.name in (package_mgmt_binaries))

- macro: proc_name_exists
  condition: (proc.name != "<NA>")

- macro: etc_dir
  condition: (fd.name startswith /etc/)

- macro: bin_dir
  condition: (fd.directory in (binary_directories))

- macro: outbound
  condition: ((connection_opened or address_changed) and has_public_destination)

- macro: inbound
  condition: (evt.type in (accept, accept4, listen) and succeeded and fd.typechar in ('4', '6') and not fd.net = "127.0.0.0/8")
