version: 1
version: 1
routes:
  - { name: a, pool: fn, match: { host: a.example.com } }
  - { name: a, pool: fn }
pools:
  fn:
    nodes: [ "10.0.0.11:8080", "n1=10.0.0.12:8080", "n1=10.0.0.13:8080", "10.0.0.11:8080", "N2=10.0.0.12:8080", "[::ffff:10.0.0.11]:8080" ]
  fn: {}
