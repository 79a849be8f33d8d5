# Synapse (Matrix) with workers. Set `x_forwarded: true` on Synapse's listeners. Paths that are not listed here go to the main process.
# This file works with Synapse 1.160.
tls: { certificates: [ { cert: certs/example.com.pem, key: certs/example.com.key } ] }
listeners:
  web: { address: ":443", tls: true, limits: { body: 50MiB } } # as max_upload_size
  federation: { address: ":8448", tls: true, limits: { body: 50MiB } }

routes:
  - match: { path: /.well-known/matrix/server }
    respond: { text: '{"m.server": "example.com:443"}' }
  - match: { path: /.well-known/matrix/client }
    respond: { text: '{"m.homeserver": {"base_url": "https://example.com"}}' }
    response_headers: { Access-Control-Allow-Origin: "*" }

  # A sync without `since` is expensive, so separate workers handle it. All devices of a user share a worker and its caches.
  - name: first-sync
    match: { path: "/_matrix/client/(r0|v3)/sync", query: { since: false } }
    key: &user # a token has the form syt_USER_RANDOM_CHECKSUM
      - { from: "header:Authorization", regex: "^Bearer syt_([^_]+)_" }
      - { from: "query:access_token", regex: "^syt_([^_]+)_" }
      - { from: "header:Authorization", regex: "^Bearer (.+)" }
      - "query:access_token"
    pool: first-sync
  - name: initial-sync
    match:
      path:
        - /_matrix/client/(r0|v3)/initialSync
        - /_matrix/client/(r0|v3)/rooms/{room}/initialSync
        - /_matrix/client/api/v1/initialSync
        - /_matrix/client/api/v1/rooms/{room}/initialSync
    key: *user
    pool: first-sync
  - name: sync
    match: { path: [ "/_matrix/client/(r0|v3)/(sync|events)", /_matrix/client/api/v1/events ] }
    key: *user
    pool: sync

  # One worker must paginate a room. Clients write the room !a:example.com with or without escapes, so the key is decoded.
  - name: rooms
    match:
      path:
        - /_matrix/client/(r0|v3|unstable)/rooms/{room}/(messages|send|state|redact)/*
        - /_matrix/client/api/v1/rooms/{room}/(messages|send|state|redact)/*
    key: { from: "{room}", decode: true }
    pool: rooms

  - { name: inbound, match: { path: /_matrix/federation/v1/send/* }, key: client_ip, pool: federation }
  - { name: admin, match: { path: /_synapse/admin/* }, allow: 10.0.0.0/8, key: none, pool: main }
  - { name: main, match: { path: [ /_matrix/*, /_synapse/client/* ] }, key: none, pool: main }

pools:
  main: { nodes: [ "10.0.1.1:8008" ], health: &health { probe: /health } }
  first-sync: { nodes: [ "10.0.2.1:8083", "10.0.2.2:8083" ], keeps: cache, spread: off, health: *health, limits: &slow { head_timeout: 10m } }
  sync: { nodes: [ "10.0.3.1:8083", "10.0.3.2:8083", "10.0.3.3:8083" ], keeps: cache, spread: off, health: *health, limits: *slow }
  # The workers share a database, so a room can move without loss.
  rooms: { nodes: [ "10.0.4.1:8083", "10.0.4.2:8083", "10.0.4.3:8083" ], keeps: rooms, moves: when_needed, health: *health }
  federation: { nodes: [ "10.0.5.1:8083", "10.0.5.2:8083" ], keeps: sessions, health: *health }
