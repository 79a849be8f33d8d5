upstreams:
  fn:
    backends: [ "10.0.0.11:8080" ]
entrypoints:
  web: { bind: ":80" }
pools:
  fn:
    servers: [ "10.0.0.11:8080" ]
    replicas: 3
    interval: 5s
    frobnicate: yes
