routes:
  - { pool: fn, match: { path: "r/{app}" } }
  - { pool: fn, match: { path: "/r/{app" } }
  - { pool: fn, match: { path: "/r/{app}x" } }
  - { pool: fn, match: { path: "/r/{app...}/x" } }
  - { pool: fn, match: { path: "/r/{a}/{a}" } }
  - { pool: fn, match: { path: "/r/{host}" } }
  - { pool: fn, match: { path: "/r?x=1" } }
  - { pool: fn, match: { path: '/r/../x' } }
  - { pool: fn, match: { host: "example.com:80" } }
  - { pool: fn, match: { host: "*" } }
  - { pool: fn, match: { methods: [ get, "G T", CONNECT ] } }
  - { pool: fn, match: { headers: { "X Org": a, Host: b, X-List: [ a ] } } }
pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
