# Jitsi Meet with several shards. Everybody in a meeting must reach the same shard. The page has the room in its path as the user typed
# it, and the signaling connection has it in lower case in the query. Both may be below a tenant: /acme/Standup.
# This file has not been run against Jitsi Meet, only against its XMPP server, Prosody 0.12.
tls: { certificates: [ { cert: certs/example.com.pem, key: certs/example.com.key } ] }
listeners:
  plain: { address: ":80", redirect: https }
  web: { address: ":443", tls: true, response_headers: { Strict-Transport-Security: max-age=31536000 } }

routes:
  - name: files # every shard has them
    match:
      path:
        - /(libs|css|static|images|fonts|lang|sounds|.well-known)/*
        - /{tenant}/(libs|css|static|images|fonts|lang|sounds)/*
    key: none
    pool: shards
  - name: room
    match: { path: [ "/{room}", /conference-request/v1 ] } # {room} also matches xmpp-websocket and http-bind
    key:
      - { from: "query:room", lower: true }
      - { from: "{room}", decode: true, lower: true }
    on_missing_key: reject # a conference request without ?room could start the meeting on another shard
    pool: shards
  - name: tenant-room
    match: { path: [ "/{tenant}/{room}", "/{tenant}/conference-request/v1" ] }
    key:
      - { from: "{tenant}/{query:room}", decode: true, lower: true }
      - { from: "{tenant}/{room}", decode: true, lower: true }
    on_missing_key: reject
    pool: shards
  - { name: rest, key: none, pool: shards }

pools:
  shards:
    nodes: [ "10.0.1.1:80", "10.0.1.2:80", "10.0.1.3:80", "10.0.1.4:80" ]
    keeps: rooms
    moves: when_idle # a running meeting stays when shards join or drain
    health: { probe: /about/health } # the shard's web server must forward this path to Jicofo
    limits: { head_timeout: 3m } # BOSH uses long polling
