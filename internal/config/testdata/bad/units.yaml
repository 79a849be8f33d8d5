listeners:
  web:
    limits:
      idle_timeout: 5 minutes
      head_timeout: 10
      body_timeout: -3s
      send_timeout: 48h
      head: 64KB
      body: 0
      fields: 1e3
      connections: lots
pools:
  fn:
    nodes: [ "10.0.0.11:8080" ]
    homes: three
    limits: { in_flight: 0, connect_timeout: 1d }
    queue: { length: -1 }
    retry: { tries: 9, body: 1.5MiB, on_503: yes }
