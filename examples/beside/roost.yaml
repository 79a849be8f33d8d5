# Three servers without a dedicated balancer: each runs Roost next to its broker. A device may connect to any server, and
# reaches its organisation's broker. If a server fails, its devices connect to another server. The organisations of its broker wait
# for it during moves.grace, because their sessions are stored there, and then get new brokers.
# Devices need a way to find a live server: a list, a DNS name with three addresses, or floating addresses (keepalived).
#
#   roost keygen > gossip.key                          # once; copy it to all three
#   mosquitto -c mosquitto.conf                        # on each
#   NAME=s1 ADDRESS=10.0.0.1 roost serve -c roost.yaml # on each, with its own name and address
#   mosquitto_sub -h 10.0.0.1 -u acme/display -t news
#   mosquitto_pub -h 10.0.0.3 -u acme/sensor -t news -m hello
listeners:
  mqtt: { address: ":1883", protocol: tcp }

routes:
  - key: { from: "mqtt:username", regex: "^([^/]+)/" } # acme/sensor belongs to acme
    on_missing_key: reject # otherwise a client without an organisation would publish to any broker
    pool: default

pools:
  default:
    keeps: rooms
    nodes: [ "s1=10.0.0.1:1884", "s2=10.0.0.2:1884", "s3=10.0.0.3:1884" ]
    health: { probe: mqtt }
    moves: { rate: 500/s }

gossip: { member: "${NAME}", listen: "${ADDRESS}:7946", join: [ 10.0.0.1, 10.0.0.2, 10.0.0.3 ], key: gossip.key }
