# The exemptions that the built-in rules use. detection/tests/exemptions.rs tests each of them.
#
# Don't add a clause for one product to a rule. If a false positive fits none of these, lower the rule's priority for
# that kind of origin, or leave it: the cluster tells people about recurring activity only once.

# A container's startup script and its tools. A debug container is an exec session.
- macro: is_entrypoint
  condition: (proc.is_entrypoint = true and not origin.kind = exec)

# Use this instead of `not is_entrypoint` for files that could be the host's. As part of an exemption, the mounts would
# cancel it whenever they are unknown.
- macro: outside_entrypoint
  condition: (not is_entrypoint or mounts_host_directory)

# Use this with proc.real_name to let a system program do its job, if that job already requires privileges. Variables
# such as PATH and PERL5OPT make a script run other code, so in a container, only its entrypoint and its service manager
# may use scripts.
- macro: is_system_program
  condition: >
    (proc.is_installed = true
     and ((not in_container and proc.program pmatch (system_program_directories, host_program_directories, /home/kubernetes/bin, /etc))
          or (proc.program pmatch (system_program_directories)
              and (not (proc.script exists or proc.real_name in (scriptable_programs))
                   or is_entrypoint or (proc.pvpid = 1 and proc.pexepath in (systemd_programs))))))

# Use this instead if any user could trigger the rule, because a user has full control over their own processes.
- macro: is_trusted_program
  condition: (is_system_program and proc.trusted_program exists)

- macro: is_agent
  condition: (proc.real_name = tiercel-agent and proc.trusted_program exists)

# systemd 255 and later sets up each service in systemd-executor, whose process name starts out as a file descriptor
# number.
- macro: is_service_launcher
  condition: >
    (proc.exepath in (systemd_executor_programs)
     and proc.is_installed = true and proc.aname = systemd
     and proc.pexepath in (systemd_programs, systemd_executor_programs))

- macro: run_by_maintenance_script
  condition: (proc.trusted_lineage in (maintenance_scripts) and (not in_container or is_entrypoint))

# Pagers are excluded because they let the user run any command. In a container, new scripts and libraries aren't part of
# the image. They can be trusted anyway, because starting the package manager there raises a warning of its own.
- macro: run_by_package_manager
  condition: >
    (((proc.real_name in (package_managers) and proc.trusted_program pmatch (system_program_directories, host_program_directories))
      or proc.trusted_lineage in (package_manager_programs)
      or (proc.trusted_lineage in (debian_package_managers)
          and (proc.trusted_lineage pmatch (debian_package_scripts) or proc.trusted_lineage = /usr/bin/dpkg-deb
               or (in_container and (proc.program pmatch (/usr/bin/dpkg, /var/lib/dpkg) or proc.aprogram pmatch (/usr/bin/dpkg-deb, /var/lib/dpkg))))))
     and not proc.aname in (less, more, pager))

# Configuration management tools run arbitrary commands, so they're trusted in services and scheduled jobs but not in
# login sessions or containers.
- macro: run_by_configuration_manager
  condition: >
    (proc.trusted_lineage pmatch (configuration_manager_programs) and user.uid = 0 and not origin.kind = login and not in_container)

# Only root's jobs are trusted, because any user can put a declared job's command in their own crontab.
- macro: is_root_job
  condition: (origin.kind = job and origin.user = root)

- macro: is_declared_automation
  condition: (origin.user in (automation_accounts) or (origin.name in (automation_jobs) and (is_root_job or origin.kind = service)))

- macro: run_by_trusted_automation
  condition: (run_by_package_manager or run_by_configuration_manager or is_declared_automation)

# Distributions run these programs as scheduled jobs. A user can make them print what they read, so they aren't trusted
# in login sessions unless you declare them.
- list: scheduled_audit_programs
  items: [/usr/bin/etckeeper, /usr/sbin/lynis, /usr/bin/aide, /usr/sbin/aide, /usr/bin/debsums, /usr/bin/rkhunter, /usr/sbin/chkrootkit]

- macro: is_backup_or_audit
  condition: >
    (proc.trusted_lineage in (backup_and_audit_programs)
     or (origin.name in (backup_and_audit_jobs) and (is_root_job or origin.kind = service))
     or (is_root_job and proc.trusted_lineage in (scheduled_audit_programs) and not in_container))

# Exec sessions have an origin.kind, and so do containers whose metadata a local user controls.
- macro: is_infrastructure
  condition: >
    (in_container and concat(k8s.ns.name, '/', container.image.repository) in (infrastructure_images)
     and not origin.kind exists and proc.tty = 0)

# A declared build may install and run software. Rules about escapes, credentials and remote shells must not use this.
# Runners send their commands through exec sessions, but any other origin.kind means that a local user controls the metadata.
- macro: in_build_container
  condition: >
    ((container.image.repository in (build_images) or (k8s.ns.name in (build_namespaces) and k8s.pod.labels contains anyof (build_pod_labels)))
     and not origin.kind in (login, job, service) and not mounts_host_directory)

# In a container, root can take any account name.
- macro: is_build_account
  condition: (user.name in (build_accounts) and not in_container)

# Unlike other containers, an image build step has no monitor process between it and the engine.
- macro: run_by_image_builder
  condition: (proc.trusted_lineage in (image_builders) and not proc.aname in (conmon, conmonrs, containerd-shim))

- macro: is_build
  condition: (run_by_image_builder or in_build_container)

# proc.exepath doesn't identify a runtime that has executed a private copy of itself.
- macro: is_container_runtime
  condition: >
    (proc.real_name in (container_runtimes) and proc.trusted_program pmatch (system_program_directories, host_program_directories, /home/kubernetes/bin)
     and (not in_container or proc.real_name in (low_level_runtimes) or container.privileged = true))

# Any user can run code as a rootless container tool, so these tools are trusted only to set up namespaces and to touch
# images. A file in one of root's directories must be in an image, because the user can't access the real one.
- macro: is_rootless_container_setup
  condition: >
    (user.uid != 0
     and ((proc.real_name in (container_runtimes) and proc.is_installed = true and (not in_container or proc.real_name in (low_level_runtimes)))
          or (proc.aexepath in (image_builders) and not proc.aname in (conmon, conmonrs, containerd-shim)))
     and (evt.type in (mount, move_mount, open_tree, setns, unshare, clone, clone3, prctl)
          or (thread.cap_effective contains CAP_DAC_OVERRIDE
              and (fs.path.written pmatch (root_owned_directories) or fs.path.written contains /share/containers/storage/
                   or (not fs.path.written exists and (fs.path.name pmatch (root_owned_directories) or fs.path.name contains /share/containers/storage/))))))

- macro: is_container_tool
  condition: (is_container_runtime or is_rootless_container_setup)

# A change made by trusted automation, or to an image instead of the live system.
- macro: is_managed_change
  condition: (run_by_trusted_automation or is_container_runtime or is_rootless_container_setup or run_by_image_builder)

- macro: home_dotfile_changed
  condition: >
    (fs.path.written regex '(/proc/.*|(/[^/]+){0,2}|/var/(lib|spool|www)/[^/]+|/[^/]+/home/[^/]+)/[.].*'
     or fs.path.removed regex '(/proc/.*|(/[^/]+){0,2}|/var/(lib|spool|www)/[^/]+|/[^/]+/home/[^/]+)/[.].*'
     or fs.path.written startswith concat(user.homedir, '/.') or fs.path.removed startswith concat(user.homedir, '/.'))

# A dotfile in a backup, a checkout or an unpacked image, where nothing reads it. A home directory can be anywhere, so
# cp, mv and rm, which attackers use on live files, must also be working on a copy of /home, /root or /etc. A container
# can have the live files mounted anywhere.
- macro: dotfile_copy_changed
  condition: >
    (proc.real_name in (file_tree_tools) and is_system_program and not in_container
     and (fs.path.written contains /. or fs.path.removed contains /.) and not fs.path.written pmatch (/etc) and not home_dotfile_changed
     and (not proc.real_name in (cp, mv, rm)
          or fs.path.written regex '.+/(home|root|etc)/.*' or fs.path.removed regex '.+/(home|root|etc)/.*'))

# ---------------------------------------------------------------------------------------------------------------------
# Services, other than those that run arbitrary commands by design

# A system account that can't log in.
- macro: is_service_account
  condition: (user.uid != 0 and (user.uid < 1000 or user.uid = 65534) and basename(user.shell) in (nologin, "false") and not is_build_account)

# A process that accepts connections, or any of its descendants.
- macro: in_network_service
  condition: (proc.server.role exists and not is_build_account and not in_build_container and not is_declared_automation)

# Injected commands run this way. The steps of an installed script, such as a monitoring plugin, don't.
- macro: is_service_command
  condition: (proc.server.role = command and not is_build_account and not in_build_container and not is_declared_automation)
