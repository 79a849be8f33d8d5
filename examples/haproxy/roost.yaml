# The same rooms as in haproxy.cfg. A room's server is computed from its name and the pool's table, so there is no entry to expire.
#
#   LISTEN=127.0.0.1:8080 N1=127.0.0.1:9001 N2=127.0.0.1:9002 roost serve -c roost.yaml
listeners:
  web: { address: "${LISTEN}" }

routes:
  - { match: { path: "/rooms/{room}" }, key: "{room}", pool: rooms }

pools:
  rooms:
    keeps: rooms
    nodes: [ "n1=${N1}", "n2=${N2}" ]

admin: { listen: off }
