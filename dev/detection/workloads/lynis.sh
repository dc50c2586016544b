# lynis audits accounts, logins and scheduled jobs.
prepare() { add_secrets; }

work() { lynis audit system --cronjob --tests-from-group authentication,ssh,scheduling >/dev/null; }
