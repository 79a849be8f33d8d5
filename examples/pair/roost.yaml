# Two balancers, 10.0.0.1 and 10.0.0.2, behind the floating address of keepalived.conf. Both use this file.
# Start them with --drain-delay 5s. The guide is docs/guide/clusters.md, section "Two balancers".
listeners:
  web: { address: ":80" } # not the floating address, which the standby lacks
admin:
  metrics_listen: "127.0.0.1:9070" # for keepalived's check
gossip:
  key: gossip.key # make it with: roost keygen
  join: [ 10.0.0.1, 10.0.0.2 ] # the machines' own addresses, on the link that keepalived uses
routes:
  - { match: { path: /app/* }, key: "cookie:sid", pool: app }
  - { key: "header:X-Tenant", pool: tenants }
pools:
  app:
    nodes: [ "a=10.0.0.11:8080", "b=10.0.0.12:8080", "c=10.0.0.13:8080" ]
    keeps: sessions
    health: { probe: /healthz }
  tenants:
    nodes: [ "a=10.0.0.11:8080", "b=10.0.0.12:8080", "c=10.0.0.13:8080" ]
    keeps: data
    shards: [ a, b, c ]
    health: { probe: /healthz }
