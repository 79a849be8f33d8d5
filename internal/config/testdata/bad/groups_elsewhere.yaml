gossip: { key: gossip.key }
render: { nginx: { file: roost.conf } }
announced: [ { domains: "*.example.com", pool: { health: { port: web } } } ]
routes:
  - { pool: a, key: "json:org" }
  - { pool: a, key: { from: path, look_up: meters.csv } }
  - { pool: a, redirect_to_node: auto }
  - { pool: a, port: web }
  - { pool: b }
  - { pool: a, key: conversation }
pools:
  a: { owner: available, ports: { web: 80 }, nodes: [ 10.0.0.1 ] }
  b: { owner: strict, nodes: [ "10.0.0.1:80" ] }
