listeners:
  web:  { address: ":80" }
  idle: { address: ":81" }
tls: { certificates: [ { cert: expired.pem, key: expired.key }, { cert: future.pem, key: future.key } ] }
routes:
  - { pool: fn, match: { listener: web, path: "/r/{app}/{fn...}" } }
  - { pool: fn, match: { listener: web, path: "/r/special/x" } }
  - { pool: fn, match: { listener: web } }
pools:
  fn:
  old: { nodes: [ "10.0.0.11:8080" ] }
