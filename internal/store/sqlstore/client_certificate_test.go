package sqlstore

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"roost/internal/format/pki/pkitest"
)

func TestEachHostOfAURLGetsTheClientCertificate(t *testing.T) {
	leaf := pkitest.New(t, "ca").Issue(t, nil, "127.0.0.1")
	file := filepath.Join(t.TempDir(), "client.pem")
	if err := os.WriteFile(file, append(leaf.PEM, leaf.KeyPEM...), 0o600); err != nil {
		t.Fatal(err)
	}
	var listeners [2]net.Listener
	for i := range listeners {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		listeners[i] = ln
	}
	c, err := pgx.ParseConfig(fmt.Sprintf("postgres://u@%s,%s/db?sslmode=require&sslcert=%s&sslkey=%[3]s", listeners[0].Addr(), listeners[1].Addr(), file))
	if err != nil {
		t.Fatal(err)
	}
	all, names := servers(c)
	for i, ln := range listeners {
		var client sync.WaitGroup
		client.Go(func() { pgx.ConnectConfig(t.Context(), all[i].Copy()) }) // it fails after the handshake
		if err := acceptHandshake(ln, leaf.Pair); err != nil {
			t.Errorf("handshake at %s: %v", names[i], err)
		}
		client.Wait()
	}
}

// acceptHandshake begins a PostgreSQL connection that requires a client certificate, and closes it and ln.
func acceptHandshake(ln net.Listener, cert tls.Certificate) error {
	defer ln.Close()
	conn, err := ln.Accept()
	if err != nil {
		return err
	}
	defer conn.Close()
	var sslRequest [8]byte
	if _, err := io.ReadFull(conn, sslRequest[:]); err != nil {
		return err
	}
	if _, err := conn.Write([]byte("S")); err != nil {
		return err
	}
	return tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.RequireAnyClientCert}).Handshake()
}
