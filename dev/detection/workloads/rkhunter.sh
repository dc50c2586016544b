# rkhunter checks accounts, startup files and server configuration. It exits with 1 on warnings.
tolerated=Warning

work() {
  rkhunter --check --skip-keypress --nocolors --report-warnings-only \
    --enable group_accounts,startup_files,system_configs,promisc || test -s /var/log/rkhunter.log
}
