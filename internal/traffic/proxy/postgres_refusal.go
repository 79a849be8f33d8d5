package proxy

import (
	"encoding/binary"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// postgresCannotConnectNow is the SQLSTATE of a refusal. A client in clear text has often just failed to reach its server
// with TLS. After any other code, pg_isready would report that server as ready, and libpq would try no further host.
const postgresCannotConnectNow = "57P03"

// RejectClearPostgres starts a session for a PostgreSQL client that sends no server name because it uses no TLS, and returns
// the reason for the record and the client.
func (x *TCPSession) RejectClearPostgres(s *core.Snapshot, p *Peer, start mono.Time) LocalReply {
	x.reset(s, p, start)
	return LocalReply{400, "postgres_needs_tls", "this port finds the server by its name in TLS, but the client used no TLS, or its attempt with TLS failed"}
}

// AppendPostgresError appends reply as an ErrorResponse. See "Message Formats" in PostgreSQL's manual.
func AppendPostgresError(dst []byte, reply LocalReply) []byte {
	dst = append(dst, 'E')
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0) // the length, which includes itself
	dst = append(dst, "SFATAL\x00VFATAL\x00C"+postgresCannotConnectNow+"\x00M"...)
	dst = append(dst, reply.Text...)
	dst = append(dst, 0, 0)
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start))
	return dst
}
