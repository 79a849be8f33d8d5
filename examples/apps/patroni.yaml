# PostgreSQL with Patroni. Port 5000 leads to the primary, and port 5001 to a replica. Patroni's API reports each server's role.
# This file works with Patroni 3.0 and PostgreSQL 15.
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
    # With must_pass, only a server that passes gets clients, and a deposed primary loses its open connections.
    # Patroni reports a new primary just before promoting it, so rise waits for a second pass. Raise it if a promotion
    # takes longer than the interval, as with a pre_promote script. Otherwise the first writes fail as read-only.
    health: { probe: /primary, port: api, interval: 1s, rise: 2, must_pass: true }
  replicas:
    nodes: *servers
    health: { probe: /replica, port: api, interval: 1s, must_pass: true }
    fallback: primary
