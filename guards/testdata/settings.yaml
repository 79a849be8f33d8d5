# The configuration that settings_test.go changes field by field. A field needs an example here only if its effect depends on others.
listeners:
  web:
    address: ":1080"
    trusted_proxies: 10.0.0.0/8
    request_headers: { X-Client: "at {client_ip}" }
    response_headers: { X-Frame-Options: deny }
  plain: { address: ":1081", redirect: https, trusted_proxies: 10.0.0.0/8 }
  secure:
    address: ":1443"
    tls: { certificates: [ { cert: cert.pem, key: key.pem } ], client_auth: optional, client_ca: ca.pem }
  raw: { address: ":1883", protocol: tcp }
  shop: { address: ":1082", service: shop }
  other: { address: ":1083" }

routes:
  - name: rooms
    match: { listener: web, host: [ a.example.com, b.example.com ], path: "/rooms/{room}/{rest...}", methods: [ GET ], headers: { X-Tier: gold } }
    key: "{room}"
    pool: web
  - { name: orgs, match: { listener: [ web, plain, secure, other ], path: /orgs }, key: [ "header:X-Org", "query:org" ], on_missing_key: reject, pool: web }
  - { name: token, match: { listener: web, path: /token }, key: { from: "jwt:org", token: "cookie:session" }, pool: web }
  - { name: signed, match: { listener: web, path: /signed }, key: { from: "jwt:org", secret: secret }, pool: web }
  - name: devices
    match: { listener: web, path: "/devices/{id}" }
    key: { from: "{id}", look_up: groups.csv }
    pool: fleet
    port: ws
    redirect_to_node: { text: "go to {node.host}", balancer: "lb.example.com:80" }
  - name: asked
    match: { listener: web, path: "/asked/{id}" }
    key: { from: "{id}", regex: "^m(.*)", look_up: "http://groups.example.com/{key}" }
    pool: fleet
    port: ws
    redirect_to_node: { ask: "http://redirects.example.com/where" }
  - { name: ports, match: { listener: web, path: "/ports/{id}" }, key: "{id}", pool: fleet, port: ws }
  - { name: secure, match: { listener: web, path: /secure }, pool: secure }
  - { name: unverified, match: { listener: web, path: /unverified }, pool: unverified }
  - { name: gone, match: { listener: web, path: "/(gone|lost)" }, respond: { status: 404, text: gone } }
  - { name: moved, match: { listener: web, path: "/moved/{a}/{b}" }, redirect: "/new/{a}" }
  - name: inner
    match: { listener: web, path: [ "/inner/{a}/{b}/*", "/(in|within)/{a}/{b}/*" ] }
    allow: 10.0.0.0/8
    key: "{a}"
    rewrite: "/{a}/*"
    request_headers: { X-Stage: inner }
    response_headers: { X-Stage: inner }
    pool: web
  - { name: search, match: { listener: web, path: /search, query: { q: all } }, pool: web }
  - { name: visitors, match: { listener: web, path: /visit }, key: "cookie:lb", on_missing_key: set_cookie, pool: sessions }
  - { name: logins, match: { listener: web, path: /login }, key: "cookie:sid", pool: sessions }
  - { name: raw, match: { listener: raw }, key: "bytes[0:4]", pool: web }

pools:
  web:
    nodes: [ a=10.0.0.1:80, b=10.0.0.2:80*2, c=10.0.0.3:80, d=10.0.0.4:80, e=169.254.0.5:80, "dns:web.example.com:80" ]
    keeps: cache
    allow_link_local: true
    health: { probe: /healthz }
    pins: { pinned: { nodes: [ a ] }, wide: { homes: 2 } }
  fleet:
    keeps: rooms
    moves: { rate: 100/s }
    ports: { ws: 81, admin: 82 }
    nodes: [ { name: f1, address: "10.0.1.1:80", ports: { ws: 91 } }, f2=10.0.1.2:80 ]
    health: { port: admin }
  sessions: { nodes: [ "10.0.4.1:80" ] }
  secure: { nodes: [ "10.0.2.1:443" ], tls: { server_name: nodes.example.com } }
  unverified: { nodes: [ "10.0.3.1:443" ], tls: { verify: false } }

services:
  shop: { command: [ "true" ], port: 3000 }

announced:
  - domains: "*.example.org"
    listener: web
    token: secret
    pool: { health: { probe: /healthz }, tls: true, keeps: rooms, moves: { rate: 100/s } }

render:
  other: { file: other.conf, listeners: other, template: template, reload: "true" }

gossip: { listen: "127.0.0.1:7946", member: lb1, key: secret, join: [ 10.0.9.1, "srv:_roost._tcp.example.com" ] }
admin: { listen: "127.0.0.1:7070", tls: { cert: cert.pem, key: key.pem } }
tracing: { endpoint: "http://collector.example.com/v1/traces" }
