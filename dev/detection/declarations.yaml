# Declares the workloads' trusted automation. See docs/tasks/automation.md.

- list: automation_accounts
  items: [ansible]
  override: {items: append}

- list: automation_jobs
  items: [provision.timer]
  override: {items: append}

- list: backup_and_audit_jobs
  items: [nightly-backup.timer, offsite.timer]
  override: {items: append}

- list: backup_and_audit_programs
  items: [/usr/bin/restic, /usr/sbin/lynis, /usr/bin/aide, /usr/bin/debsums, /usr/bin/rkhunter]
  override: {items: append}
