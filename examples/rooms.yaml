# All clients in a room use the same server. A WebSocket connection names its room in the path, or its organisation in a header, a cookie, a
# JWT or the query. Clients use what they can set: browsers cannot set headers on WebSockets.
listeners:
  web:
    address: ":8080"
    trusted_proxies: [ 10.0.0.0/8 ] # the load balancer in front, which sends the clients' addresses
    limits: { idle_timeout: 5m }

routes:
  - name: rooms
    match: { path: "/rooms/{room}/ws" }
    key: { from: "{room}", decode: true } # every spelling of a name gives the same key
    pool: realtime

  - name: tenants
    match: { host: "*.example.com", path: "/ws" }
    key:
      - "header:X-Org"
      - { from: "cookie:org", regex: "^([a-z0-9-]+)" }
      - { from: "jwt:org_id", token: "cookie:session" } # not verified here, because the servers do that
      - "query:org"
    on_missing_key: client_ip
    pool: realtime

  - { name: pages, pool: pages }

pools:
  realtime:
    nodes:
      - { name: rt1, address: "rt1.internal:9000", zone: a }
      - { name: rt2, address: "rt2.internal:9000", zone: b, weight: 2 }
    homes: 1
    keeps: rooms # a room stays on one server, even if that server is busy
    moves: { when: idle, grace: 5s } # active rooms do not move on joins and drains, and wait 5 s for a failed server
    health: { probe: /healthz }
    limits: { body_timeout: 1h }
  pages:
    nodes: [ "10.0.0.21:8080", "10.0.0.22:8080" ]
