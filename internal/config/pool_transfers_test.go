package config

import (
	"testing"
	"time"
)

func TestSendTimeoutDependsOnTheProtocol(t *testing.T) {
	for listener, want := range map[string]time.Duration{
		"protocol: http": time.Minute,
		"protocol: tcp":  10 * time.Minute,
		"protocol: tcp, limits: { send_timeout: 30s }": 30 * time.Second,
	} {
		cfg := read(t, `{ listeners: { in: { address: ":80", `+listener+` } }, pools: { app: { nodes: [ "10.0.0.1:80" ] } } }`)
		if got := cfg.Listeners[0].Settings.SendTimeout; got != want {
			t.Errorf("with %s, send_timeout = %v, want %v", listener, got, want)
		}
	}
}

func TestBufferBodyIsOffUnlessWritten(t *testing.T) {
	for setting, want := range map[string]int32{"": 0, "buffer_body: off": 0, "buffer_body: 1MiB": 1 << 20, "buffer_body: 1GiB": 1 << 30} {
		// The first pool shows whether a value leaks into the next.
		cfg := read(t, `{ routes: [ { match: { path: /a }, pool: a }, { pool: b } ],
			pools: { a: { nodes: [ "10.0.0.1:80" ], buffer_body: 2MiB }, b: { nodes: [ "10.0.0.1:80" ], `+setting+` } } }`)
		if got := cfg.Pools[1].Settings.BufferBody; got != want {
			t.Errorf("with %q, BufferBody = %d, want %d", setting, got, want)
		}
	}
}
