# Every function is served by the same few nodes, so its containers stay hot. The nodes are Fn servers (fnproject.io).
# The default key, the path, covers /invoke/ID and triggers such as /t/APP/v1/orders.
listeners:
  web: { address: ":8080" }

pools:
  fn:
    nodes: [ "10.0.0.11:8080", "10.0.0.12:8080", "10.0.0.13:8080" ]
    max_nodes: 3 # however hot a function is
    concurrency: 8 # calls that a server runs at once without slowing down; below that, a function stays on one server
    # fnlb's health check: the response of /version is JSON with at least this version.
    health: { probe: /version, min_version: 0.0.235 }
    limits: { in_flight: 200, head_timeout: 6m } # a call may run for 300 s after its container has started
    retry: { on_503: true } # a call that a full server refuses goes to the next one; a POST only under /invoke/
    # This function is too large for three nodes.
    pins: { "/t/billing/report": { homes: 4 } }
