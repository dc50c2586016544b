# What is automation at your site. All four lists are empty. Fill them in a file of your own, as docs/tasks/automation.md shows:
#
#   - list: automation_accounts
#     items: [ansible, deploy]
#     override: {items: append}

# Accounts that change the configuration of hosts. Their logins and jobs count, also after sudo. Becoming such an
# account with su or sudo does not count.
- list: automation_accounts
  items: []

# Jobs of root and services that change the configuration, by origin.name: a timer, a command in a crontab, or a unit.
- list: automation_jobs
  items: []

# Jobs of root and services that only read secrets, by origin.name.
- list: backup_and_audit_jobs
  items: []

# Paths of programs and scripts that may read secrets, whoever starts them. Their children count too. A script
# counts only if it runs as root.
- list: backup_and_audit_programs
  items: []

# Any user can write a crontab with the command of a declared job, so only the jobs of root count.
- macro: is_job_of_root
  condition: (origin.kind = job and origin.user = root)

- macro: is_declared_automation
  condition: (origin.user in (automation_accounts) or (origin.name in (automation_jobs) and (is_job_of_root or origin.kind = service)))

# Distributions run these programs as scheduled jobs. A person can make them print what they read, so they need a
# declaration in a login.
- list: scheduled_audit_programs
  items: [/usr/bin/etckeeper, /usr/sbin/lynis, /usr/bin/aide, /usr/sbin/aide, /usr/bin/debsums, /usr/bin/rkhunter, /usr/sbin/chkrootkit]

- macro: is_backup_or_audit
  condition: >
    (proc.exepath in (backup_and_audit_programs) or proc.aexepath in (backup_and_audit_programs)
     or (user.uid = 0 and (proc.program in (backup_and_audit_programs) or proc.aprogram in (backup_and_audit_programs)))
     or (origin.name in (backup_and_audit_jobs) and (is_job_of_root or origin.kind = service))
     or (is_job_of_root and (proc.program in (scheduled_audit_programs) or proc.aprogram in (scheduled_audit_programs))))

- macro: run_by_administration
  condition: (run_by_package_manager or run_by_configuration_manager or is_declared_automation)
