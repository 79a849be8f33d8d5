listeners:
  web: {}
routes:
  - { match: { listener: wbe }, pool: fnn }
  - { match: { listener: [ web, plain ] }, pool: services }
  - { key: path }
pools:
  fn:
    nodes: [ "n1=10.0.0.11:8080", "10.0.0.12:8080" ]
    pins:
      vip:  { nodes: [ n2 ] }
      both: { nodes: [ n1, "10.0.0.12:8080" ], homes: 2 }
      none: {}
      many: { homes: 65 }
      twice: { nodes: [ n1, "10.0.0.11:8080" ] }
  other: {}
