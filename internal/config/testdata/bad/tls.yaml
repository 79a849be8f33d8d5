listeners:
  a: { address: ":1", tls: true }
  b: { address: ":2", tls: {} }
  c: { address: ":3", tls: { certificates: [ { cert: good.pem } ] } }
  d: { address: ":4", tls: { certificates: [ { cert: missing.pem, key: good.key } ] } }
  e: { address: ":5", tls: { certificates: [ { cert: good.pem, key: other.key } ] } }
  f: { address: ":6", tls: { certificates: [ { cert: good.key, key: good.pem } ] } }
  g: { address: ":7", tls: { certificates: [ { cert: good.pem, key: good.key } ], min_version: 1.1 } }
  h: { address: ":8", tls: yes }
  i: { address: ":9", tls: { certificates: { cert: good.pem, key: good.key } } }
pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
