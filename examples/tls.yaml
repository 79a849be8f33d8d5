# TLS with two certificates. The client's server name (SNI) selects one. Files are read again when they change, so you only need to
# replace them to renew a certificate. Devices have client certificates: all devices of an organisation use the same nodes. Roost also uses
# TLS to these nodes.
listeners:
  secure: { address: ":${HTTPS_PORT:-8443}", tls: true }
  plain: { address: ":8080" }
  devices:
    address: ":8444"
    tls:
      certificates: [ { cert: certs/example.com.pem, key: certs/example.com.key } ]
      client_auth: required
      client_ca: certs/clients.pem

tls:
  min_version: "1.2"
  certificates:
    - { cert: certs/example.com.pem, key: certs/example.com.key }
    - { cert: certs/example.org.pem, key: certs/example.org.key }

routes:
  - { match: { listener: plain, path: "/.well-known/acme-challenge/{token}" }, key: "{token}", pool: acme }
  - { match: { listener: secure }, key: "{host}{path}", pool: web }
  - { match: { listener: devices }, key: "cert:o", on_missing_key: reject, pool: devices }

pools:
  web: { nodes: [ "10.0.0.11:8080", "10.0.0.12:8080" ] }
  devices: { nodes: [ "10.0.0.21:8443", "10.0.0.22:8443" ], tls: { server_name: devices.internal, ca: certs/nodes.pem }, keeps: cache }
  acme: { nodes: [ "unix:/run/acme.sock" ], keeps: cache }
