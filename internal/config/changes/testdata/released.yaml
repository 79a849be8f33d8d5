# Uses the settings that the digest of release 0.3.0 covers. Do not edit: a test has the digest that the release computes for it.
cluster: shop
listeners:
  web: { address: ":1080" }
routes:
  - name: rooms
    match:
      host: [ a.example.com, "*.b.example.com" ]
      path: [ "/rooms/{room}/*", "/r/{room}/*" ]
      methods: [ GET, PUT ]
      headers: { X-Tier: gold, X-Test: false }
      query: { q: all }
    allow: [ 10.0.0.0/8, "2001:db8::/32" ]
    rate: [ 12/s, 100/m ]
    key: [ "{room}", { from: "header:X-Org", regex: "^o(.*)" }, { from: "jwt:org", token: "cookie:session" } ]
    on_missing_key: reject
    rewrite: "/{room}/*"
    request_headers: { X-Stage: inner }
    response_headers: { X-Frame-Options: deny }
    pool: web
  - name: devices
    match: { host: d.example.com, path: "/devices/{id}" }
    key: [ { from: "{id}", look_up: groups.csv }, { from: host, look_up: "http://groups.example.com/{key}" } ]
    port: ws
    redirect_to_node: { text: "go to {node.host}", balancer: "lb.example.com:80", when: start }
    pool: fleet
  - { name: gone, match: { path: /gone }, respond: { status: 410, text: gone } }
  - { name: moved, match: { path: "/moved/{a}" }, redirect: "/new/{a}" }
  - { pool: secure }
pools:
  web:
    nodes: [ a=10.0.0.1:80, b=10.0.0.2:80*2, "dns:web.example.com:80" ]
    homes: 2
    spread: off
    remember: 10m
    fallback: secure
    allow_link_local: true
    protocol: http1
    relay: always
    send_proxy: v2
    source: 10.0.0.9
    health: { probe: /up, host: up.example.com, expect: [ 200-204, 401 ], min_version: 1.2.3, interval: 3s, timeout: 2s, rise: 4, fall: 5, slow_start: 6s, burst: 7, eject: 8s }
    limits: { in_flight: 9, connect_timeout: 10s, head_timeout: 11s, body_timeout: 12s, idle_connections: 13, idle_timeout: 14s }
    queue: { length: 15, timeout: 16s }
    retry: { tries: 4, body: 17KiB, on_503: false, on_timeout: true }
    pins: { pinned: { nodes: [ a, b ] }, wide: { homes: 2 } }
  fleet:
    nodes: [ 10.0.1.1:80 ]
    owner: strict
    hold_for: 1s
    moves: { rate: 100/s, grace: 1s }
    ports: { ws: 81, ws2: 82, admin: 83 }
    health: { probe: mqtt, port: admin }
  secure: { nodes: [ 10.0.2.1:443 ], tls: { server_name: nodes.example.com }, protocol: h2, fallback: refuse }
announced:
  - { domains: [ "*.example.org", example.org ], token: secret, pool: { owner: available, pins: { k: { homes: 1 } } } }
gossip: { listen: "127.0.0.1:7946", member: lb1, key: secret }
