# Keycloak. Run it with --proxy-headers xforwarded and --http-enabled true. Only the listed paths are served, so /metrics and /health
# are not. Roost cannot pass a client's whole certificate in a header; for X.509 logins use a listener with `protocol: tcp`.
# This file has not been run against Keycloak.
tls: { certificates: [ { cert: certs/example.com.pem, key: certs/example.com.key } ] }
listeners:
  web: { address: ":443", tls: true, response_headers: { Strict-Transport-Security: max-age=31536000 } }

routes:
  # The cookie has the form SESSION.NODE, and NODE holds the session in its cache. The pins below send each name to its node.
  - name: admin
    match: { path: [ /admin/*, /realms/master/* ] }
    allow: 10.0.0.0/8
    key: &node { from: "cookie:AUTH_SESSION_ID", regex: '\.([^.]+)$' }
  - { name: realms, match: { path: /realms/* }, key: *node }
  - { name: files, match: { path: [ /resources/*, /.well-known/*, /robots.txt ] }, key: none }

pools:
  keycloak:
    nodes: [ "kc1=10.0.1.1:8080", "kc2=10.0.1.2:8080", "kc3=10.0.1.3:8080" ]
    keeps: sessions
    pins: { kc1: { nodes: [ kc1 ] }, kc2: { nodes: [ kc2 ] }, kc3: { nodes: [ kc3 ] } } # give Keycloak's nodes these names
    health: { probe: /realms/master }
