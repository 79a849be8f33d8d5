# Every function is served by the same few nodes, so its containers stay hot. The paths match fn (fnproject.io), whose load balancer
# was fnlb.
listeners:
  web: { address: ":8080" }

routes:
  # fn 0.2: ANY /r/APP/ROUTE
  - { name: routes, match: { path: "/r/{app}/{fn...}" }, key: "{app}/{fn}" }
  # fn 0.3: ANY /t/APP/TRIGGER and POST /invoke/FUNCTION
  - { name: triggers, match: { path: "/t/{app}/{trigger}" }, key: "{app}/{trigger}" }
  - { name: invoke, match: { path: "/invoke/{fn}", methods: [ POST ] }, key: "{fn}" }
  # Everything else is the API. Any node can respond, because all nodes share one database.
  - { name: api, key: none, on_missing_key: balance }

pools:
  fn:
    nodes: [ "10.0.0.11:8080", "10.0.0.12:8080", "10.0.0.13:8080" ]
    homes: 3
    # fnlb's health check: the response of /version is JSON with at least this version.
    health: { probe: /version, min_version: 0.0.235 }
    limits: { in_flight: 200 }
    retry: { on_503: true } # fn responds with 503 before it starts a call, so POSTs can be retried on the next node
    # This function is too large for three nodes.
    pins: { "billing/report": { homes: 4 } }
