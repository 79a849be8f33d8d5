routes:
  - match: { host: [ shop.example.com, "https://www.example.com/", "b.example.com:8080", bücher.example.com ] }
  - match: { host: [] }
  - match: { host: }
  - match: { host: [ a.example.com, ] }
  - match:
      host:
        - "*.example.com"
        - "*"
pools: { fn: { nodes: [ "10.0.0.11:8080" ] } }
