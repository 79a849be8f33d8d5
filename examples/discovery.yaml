# Nodes from DNS, Docker, Consul and Kubernetes, updated without a reload. See docs/guide/node-sources.md for each source's requirements.
listeners:
  web: { address: ":8080" }

routes:
  - { match: { path: /api/* }, key: "path[1]", pool: api }
  - { key: client_ip, pool: site }

pools:
  api:
    keeps: cache
    nodes:
      - 10.0.0.11:8080 # a fixed node, in addition to the discovered ones
      - srv:_http._tcp.api.internal
      - consul:api?tag=v2
      - kubernetes:default/api:http
    health: { probe: /healthz }

  site:
    nodes: [ "docker:app=site:80", "dns:site.internal:80" ]
    keeps: sessions
