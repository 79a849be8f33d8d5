# All clients of an organisation use the same server: sensors by MQTT, apps by WebSocket or HTTP, and meters by a custom protocol.
# The servers share nothing, so an organisation moves only if its server fails or is drained. For servers that share their state,
# see clustered.yaml. docs/uses/devices.md explains both.
listeners:
  mqtt: { address: ":1883", protocol: tcp }
  web: { address: ":8080" }
  meters: { address: ":7000", protocol: tcp }

routes:
  - name: sensors # user names are ORGANISATION/DEVICE; with TLS and client_auth, you could use "cert:o"
    match: { listener: mqtt }
    key: { from: "mqtt:username", regex: "^([^/]+)/" }
    on_missing_key: reject # otherwise its messages would go to any server
    port: mqtt
  - name: apps
    match: { listener: web, path: "/orgs/{org}/ws" }
    key: "{org}"
    port: web
  - name: rpc
    match: { listener: web, path: "/rpc" }
    key: "json:params.org" # from the body, or from the first WebSocket message
    on_missing_key: reject
    port: web
  - name: meters # their first line is a serial number
    match: { listener: meters }
    key: { from: 'bytes_until:\n', look_up: meters.csv }
    on_missing_key: reject
    port: meters
    redirect_to_node: "MOVED {node.host} {node.port}\n"

pools:
  fleet:
    keeps: rooms # a group stays on one server, even if that server is busy
    ports: { mqtt: 1883, web: 8080, meters: 7000 }
    nodes:
      - { name: b1, address: 10.0.1.1, public: b1.example.com }
      - { name: b2, address: 10.0.1.2, public: b2.example.com }
      - { name: b3, address: 10.0.1.3, public: b3.example.com, ports: { web: 8081 } }
    health: { probe: mqtt, port: mqtt }
    moves: { rate: 500/s }
