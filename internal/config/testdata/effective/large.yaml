# Every setting, none with its default, and every form of those that have several.
version: "1"
cluster: ${CLUSTER:-west}
listeners:
  web:
    address: "[::FFFF:10.0.0.1]:80"
    tls: { certificates: [ { cert: good.pem, key: good.key, ocsp: good.ocsp } ], min_version: "1.3", client_auth: optional, client_ca: [ good.pem, other.pem ], ticket_keys: ticket.80 }
    limits: { connections: 5, head: 1024, fields: 8, body: 10MiB, head_timeout: 1500ms, idle_timeout: 24h, body_timeout: 1ms, send_timeout: 2m, min_body_rate: 1000 }
    trusted_proxies: [ 10.1.2.3/8, 2001:db8::1, "::ffff:192.0.2.1" ]
    forwarded: both
    via: "off"
    http2: false
    upgrades: []
    debug_header: true
  edge: { address: "LocalHost:81", tls: true, upgrades: ~, trusted_proxies: 10.0.0.0/8, via: "~" }
  plain: { address: "unix:/run/$${web}.sock", tls: false }
  own: { service: shop, address: ":82", tls: no }
routes:
  - name: first
    match: { listener: edge, host: "*.Example.com", path: "/a%2fb/{x}", methods: PUT, headers: { X-A: "null", x-b: "", x-c: ~, x-d: "$${HOST}" } }
    key: [ "{x}", "cookie:s", { from: "jwt:org", token: "header:x-jwt", verify: [ ed.pub ], regex: "^(.)$" }, { from: "jwt:org", secret: secret } ]
    on_missing_key: reject
    pool: two
  - { match: { listener: [ web, plain ], methods: [ GET, POST ] }, key: none, pool: one }
  - { pool: one, match: { path: /z }, key: { from: "jwt:org.id", verify: both.pub } }
  - { pool: one, key: [ "{cert:spiffe}/{cert:cn}", "cert:o", "cert:ou", "cert:dns", "cert:uri", "cert:email" ] }
services:
  shop: { command: "node 'a b' \"$${x}\" ${HOST}", working_dir: srv, user: 1000, environment: [ "A=${HOST}", "B=$${HOST}", HOST, NOT_THERE, "C==" ], port: 3000, instances: 1, idle: off }
  "true": { command: [ ./run, "${TWO}", "" ], environment: { A: "${HOST}x", B: ~, "off": off, N: 1.10 }, port: 3000, idle: { freeze: 1m, stop: off } }
pools:
  one:
    keeps: sessions
    allow_link_local: true
    nodes: [ "169.254.0.1:80", "Big=10.0.0.2:80*2.5", "[2001:DB8::0:1]:80", "unix:/run//a.sock", "${HOST}:1", "${EMPTY:-x}:1",
      { name: n7, address: "app.internal:8080", weight: 0.001, zone: a } ]
    homes: "${TWO}"
    protocol: h2c
    health: { probe: "/v?x=1", host: "h:1", expect: [ 200, "300-302, 404" ], min_version: v1.2.3-rc.1, interval: 500ms, timeout: 300ms, rise: 1, fall: 1, slow_start: 0s, burst: 0, eject: 0s }
    limits: { in_flight: 7, connect_timeout: 1s, head_timeout: 2s, body_timeout: 3s, idle_connections: 0, idle_timeout: 4s }
    queue: { length: 0, timeout: 0s }
    retry: { tries: 1, body: 0, on_503: false }
    pins: { "k/1": { homes: 4 }, "12": { nodes: n7 }, "${x}": { nodes: [ Big, "169.254.0.1:80" ] } }
  two: { keeps: sessions, nodes: &nodes [ "10.0.0.9:80" ], health: { probe: none, interval: 100ms }, tls: true, protocol: h2 }
  three: { nodes: *nodes, tls: { verify: true, server_name: App.internal, ca: [ good.pem, other.pem ], cert: good.pem, key: good.key, min_version: "1.3" }, health: { probe: tcp, interval: 1h } }
  four: { nodes: [], tls: { verify: false } }
state: state
store: ../roost.db
gossip: { listen: "10.0.0.1:7000", member: lb-1, advertise: "203.0.113.7", join: [ LB2, "lb3:7000", "2001:db8::1" ], key: gossip.key }
loops: 4
admin: { listen: "[::]:7070", tls: { cert: other.pem, key: other.key }, names: [ LB.example.com, roost ], socket: run/roost.sock, token: run/token, open_metrics: true }
log: { level: debug, format: json, access: /var/log/roost.log }
tls: { certificates: [ { cert: other.pem, key: other.key } ], min_version: "1.3", client_auth: required, client_ca: good.pem, ticket_keys: [ ticket.48, ticket.80 ] }
