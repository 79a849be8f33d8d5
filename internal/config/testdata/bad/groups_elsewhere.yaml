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
  a: { keeps: rooms, ports: { web: 80 }, nodes: [ 10.0.0.1 ] }
  b: { keeps: rooms, strict: true, nodes: [ "10.0.0.1:80" ] }
