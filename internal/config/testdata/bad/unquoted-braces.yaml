pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
routes:
  - { match: { path: /r/{app}/{fn...} }, key: "{app}/{fn}" }
