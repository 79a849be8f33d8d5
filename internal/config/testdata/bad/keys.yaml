routes:
  - { pool: fn, match: { path: "/r/{app}/{fn...}" }, key: "{app}/{fun}" }
  - { pool: fn, match: { path: "/r/{app}/{fn...}" }, key: app }
  - { pool: fn, match: { path: "/r/{app}/{fn...}" }, key: "{fn...}" }
  - { pool: fn, match: { path: "/r/{app}/{fn" }, key: "{app}/{fn}" }
  - { pool: fn, key: {app} }
  - { pool: fn, key: pth }
  - { pool: fn, key: "header:" }
  - { pool: fn, key: "é{header:X Org}" }
  - { pool: fn, key: [ "path[0", "path[99]", "{{x", "a{", "host:x" ] }
  - { pool: fn, key: [] }
  - { pool: fn, key: { regex: "a" } }
  - { pool: fn, key: { from: path, regex: "^/(a|b" } }
  - { pool: fn, key: { from: path, token: "cookie:s" } }
  - { pool: fn, key: { from: "jwt:org", token: "cooky:s" } }
  - { pool: fn, key: { from: "jwt:org", verify: missing.pem, secret: missing.key } }
  - { pool: fn, on_missing_key: rejct }
pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
