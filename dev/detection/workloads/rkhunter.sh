# rkhunter checks accounts, start files and the configuration of servers. It exits with 1 after warnings.
tolerated=Warning

work() {
  rkhunter --check --skip-keypress --nocolors --report-warnings-only \
    --enable group_accounts,startup_files,system_configs,promisc || test -s /var/log/rkhunter.log
}
