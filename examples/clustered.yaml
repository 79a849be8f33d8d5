# Clustered WebSocket servers. They forward messages to each other and store their state in one database, so any server can take over an
# organisation. Keeping its clients together saves that traffic, and keeps the server's cache warm. See docs/uses/devices.md.
listeners:
  web: { address: ":8080" }

routes:
  - { match: { path: "/orgs/{org}/ws" }, key: "{org}" }

pools:
  fleet:
    keeps: rooms
    nodes: [ "s1=10.0.1.1:8080", "s2=10.0.1.2:8080", "s3=10.0.1.3:8080" ]
    health: { probe: /healthz } # a response such as {"memory": 0.82} reports the server's memory use
    # Organisations move when a server joins, when the load has become uneven, and when a server is short of memory.
    # Do not copy this line for servers that share nothing, because a move leaves their state behind.
    moves: when_needed
