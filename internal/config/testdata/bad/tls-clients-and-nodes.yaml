listeners:
  a: { address: ":1", tls: { certificates: [ { cert: good.pem, key: good.key } ], client_auth: required } }
  e: { address: ":5", tls: { certificates: [ { cert: good.pem, key: good.key, ocsp: none.ocsp } ] } }
  b: { address: ":2", tls: { certificates: [ { cert: good.pem, key: good.key, ocsp: old.ocsp } ], client_ca: good.pem } }
  c: { address: ":3", tls: { certificates: [ { cert: other.pem, key: other.key, ocsp: good.ocsp } ], client_auth: require, client_ca: text } }
  d: { address: ":4", tls: { certificates: [ { cert: good.pem, key: good.key } ], client_auth: optional, client_ca: [ good.key, none.pem ], ticket_keys: [ text, none ] } }
routes:
  - { key: "cert:common_name", pool: a }
  - { key: "{cert:spifee}", pool: a }
  - { key: cert, pool: a }
pools:
  a: { nodes: [ "a:1" ], tls: { verify: maybe, server_name: "app internal" } }
  b: { nodes: [ "a:1" ], tls: { verify: false, ca: good.pem } }
  c: { nodes: [ "a:1" ], tls: { cert: good.pem } }
  d: { nodes: [ "a:1" ], tls: { key: good.key } }
  e: { nodes: [ "a:1" ], tls: { cert: good.pem, key: other.key } }
  f: { nodes: [ "a:1" ], tls: { ca: text } }
  g: { nodes: [ "a:1" ], tls: { ca: none.pem, min_version: "1.1" } }
  h: { nodes: [ "a:1" ], tls: true, protocol: h2c }
  i: { nodes: [ "a:1" ], protocol: h2 }
  j: { nodes: [ "a:1" ], tls: yes }
  k: { nodes: [ "a:1" ], tls: { cert: expired.pem, key: expired.key, sni: x } }
