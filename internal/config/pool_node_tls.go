package config

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net/netip"
	"slices"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/pki"
)

// readNodeTLS reads the TLS settings for a pool's nodes. It returns nil for plaintext.
func (d *decoder) readNodeTLS(v value) *core.NodeTLS {
	t := &core.NodeTLS{MinVersion: tls.VersionTLS12}
	switch {
	case d.collect != nil:
		d.readNodeTLSSettings(v, t)
		return nil
	case !v.written():
		return nil
	case isNull(v.n):
		d.failEmptyTLS(v)
		return nil
	case v.n.Kind == yaml.ScalarNode:
		if on, ok := d.boolean(v); !ok || !on {
			return nil
		}
	default:
		d.readNodeTLSSettings(v, t)
	}
	t.ID = sha256.Sum256(fmt.Appendf(nil, "%q %v %d %q %q %q", t.ServerName, t.Insecure, t.MinVersion, t.CA, t.Cert, []byte(t.Key)))
	return t
}

// readNodeTLSSettings declares the TLS settings for connections to nodes.
func (d *decoder) readNodeTLSSettings(v value, t *core.NodeTLS) {
	verify := true
	var verifyAt, caAt, cert, key value
	d.section(v,
		d.toggle("verify", "true", &verify, "Require a valid certificate from nodes. With `false`, traffic is encrypted but nodes are not authenticated, which protects only against passive eavesdropping.").storeIn(&verifyAt),
		setting{name: "server_name", kind: "host", read: func(v value) {
			text, ok := d.text(v)
			if !ok {
				return
			}
			if _, err := netip.ParseAddr(text); err != nil {
				if at, why := hostnameProblem(text); why != "" {
					d.fail(v.atOffset(at), CodeValue, "write for example app.internal", "%s is not a valid host: %s", quoted(text), why)
					return
				}
			}
			if isOn(text) || isOff(text) {
				d.advise(v, CodeValue, mistake("the nodes' certificates must be for the literal name "+quoted(text), "write the name, or leave it out for the host of each node"))
			}
			t.ServerName = lowerASCII(text)
		}, doc: "The name that nodes' certificates must be for. It is also sent to them (SNI). The default is the host in each node's address, or `localhost` for a unix socket. An IP address is verified, but not sent."},
		setting{name: "ca", kind: "files", read: func(v value) {
			caAt = v
			d.oneOrMore(v, maxList, func(v value) {
				text, ok := d.readWatchedFile(v, "the CA certificates")
				if !ok {
					return
				}
				authorities, err := pki.Certificates(text)
				if err != nil {
					d.fail(v, CodeFile, "", "the CA certificates cannot be used: %v", err)
				}
				t.CA = append(t.CA, pki.PEM(authorities)...)
			})
		}, doc: "The CAs that sign nodes' certificates, PEM or DER. The default is the system's trusted CAs."},
		setting{name: "cert", kind: "file", read: func(v value) { cert = v; t.Cert, _ = d.readWatchedFile(v, "the certificate") },
			doc: "The client certificate for nodes that ask for one (mTLS), and its chain, PEM or DER."},
		setting{name: "key", kind: "file", read: func(v value) {
			key = v
			t.Key, _ = d.readSecretFile(v, "the key")
			v.addComment("the key in the file is not shown")
		}, doc: "The private key of `cert`, PEM or DER."},
		choice(d, "min_version", "1.2", []string{"1.2", "1.3"}, []uint16{tls.VersionTLS12, tls.VersionTLS13}, &t.MinVersion,
			"The oldest version of TLS that is used with nodes."),
	)
	t.Insecure = !verify
	switch {
	case d.collect != nil:
	case t.Insecure && caAt.written():
		d.fail(verifyAt, CodeConflict, "leave one of them out", "ca has no effect with verify: false")
	case cert.written() && !key.written():
		d.fail(cert, CodeMissing, "write key: FILE", "the certificate has no key")
	case key.written() && !cert.written():
		d.fail(key, CodeMissing, "write cert: FILE", "the key has no certificate")
	case t.Cert != nil && t.Key != nil:
		d.keyPair(cert, key, t.Cert, t.Key)
	}
}

// readWatchedFile reads a file that counts as part of the configuration, so that changing it
// triggers a reload.
func (d *decoder) readWatchedFile(v value, what string) ([]byte, bool) {
	return d.readAndWatch(v, d.fileName(v), what)
}

func (d *decoder) readAndWatch(v value, name, what string) ([]byte, bool) {
	if name == "" {
		return nil, false
	}
	text, err := d.read(name)
	if err != nil {
		d.fail(v, CodeFile, "", "%s cannot be read: %v", what, err)
		return nil, false
	}
	if !slices.Contains(d.files, name) {
		d.files = append(d.files, name)
		fmt.Fprintf(d.digest, "\x00%s", text)
	}
	return text, true
}
