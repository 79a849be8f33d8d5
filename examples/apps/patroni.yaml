# PostgreSQL with Patroni. Port 5000 leads to the primary, and port 5001 to a replica. Patroni's API reports each server's role.
listeners:
  write: { address: ":5000", protocol: tcp }
  read: { address: ":5001", protocol: tcp }

routes:
  - { match: { listener: write }, allow: 10.0.0.0/8, key: none, pool: primary, port: sql }
  - { match: { listener: read }, allow: 10.0.0.0/8, key: none, pool: replicas, port: sql }

pools:
  primary:
    nodes: &servers
      - { name: pg1, address: 10.0.1.1, ports: { sql: 5432, api: 8008 } }
      - { name: pg2, address: 10.0.1.2, ports: { sql: 5432, api: 8008 } }
      - { name: pg3, address: 10.0.1.3, ports: { sql: 5432, api: 8008 } }
    health: { probe: /primary, port: api, interval: 1s, slow_start: 0s }
    fallback: refuse # during a failover, clients must not get a read-only server
  replicas:
    nodes: *servers
    health: { probe: /replica, port: api, interval: 1s, slow_start: 0s }
    fallback: primary
