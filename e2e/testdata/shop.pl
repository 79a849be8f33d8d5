# shop.pl HOST SECONDS is a service that depends on Redis. After SIGTERM it works for SECONDS, and then counts its stop in Redis.
# A second SIGTERM ends it at once, as it does many programs.
use IO::Socket::INET;
my ($host, $seconds) = @ARGV;
my $stopping;
$SIG{TERM} = sub { $stopping = 1; $SIG{TERM} = 'DEFAULT' };
my $listener = IO::Socket::INET->new(LocalPort => 3000, Listen => 8, ReuseAddr => 1, Timeout => 0.1) or die "listen: $!";
until ($stopping) {
	my $client = $listener->accept or next;
	print $client "open\n";
}
select undef, undef, undef, $seconds;
# If Redis could not take over its listener, that has closed with a killed supervisor.
my $redis = IO::Socket::INET->new("$host:6380") || IO::Socket::INET->new("127.0.0.1:6379") or die "connect to Redis: $!";
print $redis "INCR stops\r\n";
print scalar <$redis>;
