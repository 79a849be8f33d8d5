package sqlstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/go-sql-driver/mysql"

	"roost/internal/store/dbtls"
)

// mysqlTLS holds the options of MySQL's own client, which the driver would send to the server as variables.
type mysqlTLS struct{ mode, ca, cert, key string }

// takeTLSOptions removes those options from params. It accepts spellings such as ssl-mode, ssl_mode and sslMode.
func takeTLSOptions(params map[string]string) (o mysqlTLS, err error) {
	fields := map[string]*string{"sslmode": &o.mode, "sslca": &o.ca, "sslcert": &o.cert, "sslkey": &o.key}
	for name, value := range params {
		plain := strings.ToLower(strings.NewReplacer("-", "", "_", "").Replace(name))
		switch field := fields[plain]; {
		case !strings.HasPrefix(plain, "ssl"):
		case field == nil:
			return o, fmt.Errorf("unknown option %q: use ssl-mode, ssl-ca, ssl-cert or ssl-key", name)
		case value == "" || *field != "":
			return o, fmt.Errorf("option %q needs exactly one value", name)
		default:
			*field = value
			delete(params, name)
		}
	}
	return o, nil
}

// apply sets the TLS of c. An ssl-ca is verified in every mode that uses TLS.
func (o mysqlTLS) apply(c *mysql.Config) (err error) {
	c.TLS, err = dbtls.Config(o.ca, o.cert, o.key)
	if err != nil {
		return err
	}
	c.TLS.ServerName, _, _ = net.SplitHostPort(c.Addr) // a Unix socket has no name
	if o.ca != "" {
		c.TLS.VerifyConnection = verifyChain(c.TLS.RootCAs)
	}
	switch strings.ToUpper(strings.ReplaceAll(cmp.Or(o.mode, "REQUIRED"), "-", "_")) {
	case "DISABLED":
		c.TLS = nil
	case "PREFERRED":
		c.TLS.InsecureSkipVerify = true
		c.AllowFallbackToPlaintext = true
	case "REQUIRED":
		c.TLS.InsecureSkipVerify = true
	case "VERIFY_CA":
		if o.ca == "" {
			return errors.New("ssl-mode=VERIFY_CA needs ssl-ca; for a public authority, use VERIFY_IDENTITY")
		}
		c.TLS.InsecureSkipVerify = true
	case "VERIFY_IDENTITY":
	default:
		return fmt.Errorf("unknown ssl-mode %q: use DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY", o.mode)
	}
	return nil
}

// verifyChain returns a check that accepts a certificate from one of roots, for any name.
func verifyChain(roots *x509.CertPool) func(tls.ConnectionState) error {
	return func(s tls.ConnectionState) error {
		intermediates := x509.NewCertPool()
		for _, cert := range s.PeerCertificates[1:] {
			intermediates.AddCert(cert)
		}
		_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates})
		return err
	}
}

// mysqlConnector returns the connector for one server.
func mysqlConnector(c *mysql.Config) (driver.Connector, error) {
	options, err := takeTLSOptions(c.Params)
	switch hasOptions := options != (mysqlTLS{}); {
	case err != nil:
	case hasOptions && c.TLSConfig != "":
		err = errors.New("the option tls cannot be combined with those that begin with ssl: replace it with ssl-mode")
	case hasOptions:
		err = options.apply(c)
	case c.TLSConfig == "":
		return newPreferTLS(c)
	}
	if err != nil {
		return nil, err
	}
	return mysql.NewConnector(c)
}

// preferTLS uses TLS if the server offers it, as MySQL's own client does. It connects without TLS if the handshake fails,
// because old servers offer only TLS 1.1.
type preferTLS struct {
	driver.Connector
	plain driver.Connector
}

func newPreferTLS(c *mysql.Config) (driver.Connector, error) {
	plain, err := mysql.NewConnector(c) // copies c
	if err == nil {
		err = mysqlTLS{mode: "PREFERRED"}.apply(c)
	}
	if err != nil {
		return nil, err
	}
	secure, err := mysql.NewConnector(c)
	return &preferTLS{Connector: secure, plain: plain}, err
}

func (c *preferTLS) Connect(ctx context.Context) (driver.Conn, error) {
	conn, tlsErr := c.Connector.Connect(ctx)
	if ctx.Err() != nil || !mayBeHandshakeError(tlsErr) {
		return conn, tlsErr
	}
	conn, err := c.plain.Connect(ctx)
	if err != nil && err.Error() != tlsErr.Error() {
		return nil, fmt.Errorf("%w; with TLS: %v", err, tlsErr)
	}
	return conn, err
}

// mayBeHandshakeError reports whether err is an error other than the server's refusal, a failed dial or a timeout. Old servers
// end a handshake in many ways, some without an alert.
func mayBeHandshakeError(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "dial" && !op.Timeout()
	}
	_, isRefusal := errors.AsType[*mysql.MySQLError](err)
	return err != nil && !isRefusal
}
