# Declares the automation and Kubernetes infrastructure in your environment. Extend these lists in your own rule file,
# as described in docs/tasks/automation.md:
#
#   - list: automation_accounts
#     items: [ansible, deploy]
#     override: {items: append}

# Accounts that manage host configuration. This covers their login sessions and scheduled jobs, even after they use
# sudo. It doesn't cover users who switch to one of these accounts with su or sudo.
- list: automation_accounts
  items: []

# Services and root-owned scheduled jobs that manage configuration. Each item is an origin.name: a timer, crontab
# command or unit.
- list: automation_jobs
  items: []

# Services and root-owned scheduled jobs that only need to read secrets. Each item is an origin.name.
- list: backup_and_audit_jobs
  items: []

# Paths of programs and scripts that may read secrets when root runs them. This covers their child processes too.
- list: backup_and_audit_programs
  items: []

# Containers that manage a cluster's network, storage or monitoring. Each item is NAMESPACE/IMAGE, without a tag.
- list: infrastructure_images
  items: [kube-system/registry.k8s.io/kube-proxy]

# Exec sessions have an origin.kind, and so do containers whose metadata a local user controls.
- macro: is_infrastructure
  condition: >
    (in_container and concat(k8s.ns.name, '/', container.image.repository) in (infrastructure_images)
     and not origin.kind exists and proc.tty = 0)

# Only root's jobs are trusted, because any user can put a declared job's command in their own crontab.
- macro: is_root_job
  condition: (origin.kind = job and origin.user = root)

- macro: is_declared_automation
  condition: (origin.user in (automation_accounts) or (origin.name in (automation_jobs) and (is_root_job or origin.kind = service)))

# Distributions run these programs as scheduled jobs. A user can make them print what they read, so they aren't trusted
# in login sessions unless you declare them.
- list: scheduled_audit_programs
  items: [/usr/bin/etckeeper, /usr/sbin/lynis, /usr/bin/aide, /usr/sbin/aide, /usr/bin/debsums, /usr/bin/rkhunter, /usr/sbin/chkrootkit]

- macro: is_backup_or_audit
  condition: >
    (proc.trusted_lineage in (backup_and_audit_programs)
     or (origin.name in (backup_and_audit_jobs) and (is_root_job or origin.kind = service))
     or (is_root_job and proc.trusted_lineage in (scheduled_audit_programs) and scripts_are_trusted))

- macro: run_by_trusted_automation
  condition: (run_by_package_manager or run_by_configuration_manager or is_declared_automation)

# A change made by trusted automation, or to an image instead of the live system.
- macro: is_managed_change
  condition: (run_by_trusted_automation or is_container_runtime or run_by_image_builder)

# A process that accepts connections, or any of its descendants.
- macro: in_network_service
  condition: (proc.server.role exists and not is_build_account and not is_declared_automation)

# Injected commands run this way. The steps of an installed script, such as a monitoring plugin, don't.
- macro: is_service_command
  condition: (proc.server.role = command and in_network_service)
