package reactor

// OpenBSD has no such options for a socket.
const tcpKeepIdle, tcpKeepInterval, tcpKeepCount, tcpUnackedLimit, unackedSecond, tcpUnsentLimit = 0, 0, 0, 0, 0, 0
