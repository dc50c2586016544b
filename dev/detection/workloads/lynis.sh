# lynis audits accounts, logins and scheduled jobs.
tolerated=Warning

prepare() { add_secrets; }

work() {
  local group
  for group in authentication ssh scheduling; do
    lynis audit system --cronjob --tests-from-group $group >/dev/null
  done
}
