package sniff

import (
	"encoding/binary"
	"strings"
	"testing"
)

// postgresMessage builds a first message from the numbers in PostgreSQL's manual.
func postgresMessage(high, low uint32, rest string) string {
	b := binary.BigEndian.AppendUint32(nil, uint32(8+len(rest)))
	return string(binary.BigEndian.AppendUint32(b, high<<16|low)) + rest
}

var postgresSamples = []struct {
	name, bytes string
	want        PostgresRequest
}{
	{"SSLRequest", postgresMessage(1234, 5679, ""), PostgresTLS},
	{"GSSENCRequest", postgresMessage(1234, 5680, ""), PostgresGSS},
	{"CancelRequest of protocol 3.0", postgresMessage(1234, 5678, "pid.1234"), PostgresCancel},
	{"CancelRequest of PostgreSQL 18", postgresMessage(1234, 5678, "pid."+strings.Repeat("s", 32)), PostgresCancel},
	{"the longest CancelRequest", postgresMessage(1234, 5678, "pid."+strings.Repeat("s", 256)), PostgresCancel},
	{"a secret that is too long", postgresMessage(1234, 5678, "pid."+strings.Repeat("s", 257)), NotPostgres},
	{"a secret that is too short", postgresMessage(1234, 5678, "pid.123"), NotPostgres},
	{"StartupMessage", postgresMessage(3, 0, "user\x00ann\x00\x00"), PostgresStartup},
	{"StartupMessage of protocol 3.2", postgresMessage(3, 2, "database\x00shop\x00user\x00ann\x00\x00"), PostgresStartup},
	{"a long StartupMessage", postgresMessage(3, 0, "options\x00"+strings.Repeat("o", 9000)+"\x00user\x00ann\x00\x00"), PostgresStartup},
	{"a query after a StartupMessage", postgresMessage(3, 0, "user\x00ann\x00\x00") + "Q", PostgresStartup},
	{"user as a value", postgresMessage(3, 0, "database\x00user\x00\x00"), NotPostgres},
	{"Kafka's request for metadata", "\x00\x00\x00\x12\x00\x03\x00\x00\x00\x00\x00\x01\x00\x04user\x00\x00\x00\x00", NotPostgres},
	{"bytes after an SSLRequest", PostgresSSLRequest + "\x16", NotPostgres},
	{"bytes after a CancelRequest", postgresMessage(1234, 5678, "pid.1234") + "x", NotPostgres},
	{"the first byte of TLS", "\x16", NotPostgres},
}

func TestPostgresRequests(t *testing.T) {
	for _, s := range postgresSamples {
		if got := Postgres(s.bytes); got != s.want {
			t.Errorf("%s: Postgres = %d, want %d", s.name, got, s.want)
		}
	}
}

// FuzzPostgres checks that a request is recognized however its bytes are split.
func FuzzPostgres(f *testing.F) {
	for _, s := range postgresSamples {
		f.Add(s.bytes)
	}
	f.Fuzz(func(t *testing.T, b string) {
		if Postgres(b) == NotPostgres {
			return
		}
		if Postgres(b) == PostgresStartup {
			b = b[:binary.BigEndian.Uint32([]byte(b))]
		}
		if len(b) > maxPostgresStartup {
			t.Fatalf("%d bytes count as a request or its start", len(b))
		}
		for n := range len(b) {
			if got := Postgres(b[:n]); got != PostgresPartial {
				t.Fatalf("the first %d bytes of %q give %d, want PostgresPartial", n, b, got)
			}
		}
	})
}
