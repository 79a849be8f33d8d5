listeners: { web: { address: ":80" }, api: { address: ":81" } }
routes:
  - match: { host: [ shop.example.com, "*.example.org" ] }
  - match: { host: [ www.example.com, Shop.example.com, b.example.org, example.org ] }
  - match: { host: [ a.example.org, www.example.com ], path: /api/* }
  - match: { host: api.example.com, listener: web }
  - match: { host: [ api.example.com, api.example.net ] }
pools: { fn: { nodes: [ "10.0.0.11:8080" ] } }
