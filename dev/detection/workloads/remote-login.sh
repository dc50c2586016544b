# Logs in over SSH, runs a command and copies files. The server listens on loopback with temporary
# keys.
repeatable=yes

work() {
  ssh-keygen -q -t ed25519 -N '' -f host && ssh-keygen -q -t ed25519 -N '' -f own &&
    cp own.pub allowed
  mkdir -p /run/sshd
  port=2222
  /usr/sbin/sshd -D -e -f /dev/null -h "$workdir/host" -o Port="$port" -o ListenAddress=127.0.0.1 \
    -o AuthorizedKeysFile="$workdir/allowed" \
    -o StrictModes=no -o PidFile=none -o UsePAM=yes -o Subsystem="sftp internal-sftp" 2>sshd.log &
  trap 'kill %1' EXIT
  options=(-i "$workdir/own" -o StrictHostKeyChecking=no -o UserKnownHostsFile="$workdir/known" -o LogLevel=ERROR)
  eventually ssh -p $port "${options[@]}" root@127.0.0.1 true
  ssh -p "$port" "${options[@]}" root@127.0.0.1 'uptime; ls /tmp > /dev/null'
  scp -q -P "$port" "${options[@]}" root@127.0.0.1:/etc/hostname copied
  rsync -a -e "ssh -p $port ${options[*]}" root@127.0.0.1:/usr/share/doc/rsync/ doc/
}
