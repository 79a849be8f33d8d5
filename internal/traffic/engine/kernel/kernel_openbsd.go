package kernel

// OpenBSD does not support these options per socket.
const tcpKeepIdle, tcpKeepInterval, tcpKeepCount, tcpUnackedLimit, unackedSecond, tcpUnsentLimit = 0, 0, 0, 0, 0, 0
