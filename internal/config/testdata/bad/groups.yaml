routes:
  - { pool: fleet }
  - { pool: fleet, port: mqt }
  - { pool: fleet, port: 1883 }
  - { pool: fleet, port: web }
  - { pool: found, port: web }
  - { pool: plain, redirect_to_node: auto }
  - { pool: still, redirect_to_node: 'GO {node.host}\n' }
  - { pool: plain, redirect_to_node: atuo }
  - { pool: plain, redirect_to_node: true }
  - { pool: plain, redirect_to_node: {node.host} }
  - { pool: plain, redirect_to_node: "GO {node.hots}" }
  - { pool: plain, redirect_to_node: "GO {port}" }
  - { pool: plain, redirect_to_node: "GO {node.weight}" }
  - { pool: plain, redirect_to_node: "http://cb/move" }
  - { pool: plain, redirect_to_node: { text: x, ask: "http://cb/", balancer: lb } }
  - { pool: plain, redirect_to_node: { timeout: 1s, when: always } }
  - { pool: plain, key: { from: path, look_up: nowhere.csv } }
  - { pool: plain, key: { from: path, look_up: twice.csv } }
  - { pool: plain, key: { from: path, look_up: "redis://db" } }
  - { pool: plain, key: { from: path, look_up: "http://db/{id}" } }
  - { pool: plain, key: { from: path, look_up: { cache: 0s } } }
pools:
  fleet:
    nodes:
      - { name: a, address: 10.0.0.1, ports: { mqtt: 1883, web: 80 } }
      - { name: b, address: 10.0.0.2, ports: { mqtt: 1883 } }
      - { name: c, address: 10.0.0.1, ports: { mqtt: 1884, web: 80 } }
    health: { probe: mqtt }
  found: { nodes: [ "dns:b.internal:1883" ] }
  plain: { nodes: [ "10.0.0.1:80" ] }
  still: { keeps: rooms, strict: true, moves: off }
  nodes:
    nodes:
      - { address: 10.0.0.1, ports: [ 1883 ] }
      - { address: 10.0.0.2, ports: { mqtt: 70000, 80: 80 } }
      - { address: "2001:db8::1", ports: { mqtt: 1883 } }
      - { address: "unix:/run/a.sock", ports: { mqtt: 1883 } }
      - { address: "10.0.0.3:80", public: "b3.example.com:80" }
  list: { ports: [ 1883 ], nodes: [ 10.0.0.1 ] }
  a: { moves: { rate: 5/s }, source: [ 10.0.0.0/24, 10.0.0.5, 10.0.0.5 ] }
  b: { keeps: rooms, strict: true, moves: { rate: 500/m, every: 0s, per_minute: 25 } }
  c: { keeps: rooms, strict: true, moves: 500/s, health: { probe: none, port: web } }
