# Declares the automation, builds and Kubernetes infrastructure in your environment. Extend these lists in your own rule file,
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

# Accounts of build servers on a host. They run arbitrary commands by design.
- list: build_accounts
  items: [jenkins, gitlab-runner, buildbot]

# Images, without a tag, whose containers run builds.
- list: build_images
  items: []

# A pod runs builds if it's in one of these namespaces and has one of these labels. Each label is KEY:VALUE.
- list: build_namespaces
  items: []

- list: build_pod_labels
  items: ['"tiercel-build:true"']

# Containers that manage a cluster's network, storage or monitoring. Each item is NAMESPACE/IMAGE, without a tag.
- list: infrastructure_images
  items: [kube-system/registry.k8s.io/kube-proxy]
