listeners:
  web: { address: ":8080", proxy_protocol: true }
  mqtt:
    address: ":1883"
    protocol: tcp
    via: edge
    http2: false
    limits: { head: 8KiB, idle_timeout: 5m, connections: 10 }
  old: { address: ":9000", protocol: udp }
routes:
  - { name: everywhere, match: { path: "/x" }, key: path, pool: a }
  - name: apart
    match: { listener: [ web, mqtt ], methods: GET, headers: { X-Org: } }
    key: "bytes[0:8]"
    pool: a
  - { name: names, match: { listener: mqtt }, key: host, pool: a }
  - { name: unsent, match: { listener: mqtt }, key: "proxy_tlv:aws", pool: a }
  - { name: words, match: { listener: mqtt }, key: [ "bytes[8:8]", "bytes[0:5000]", "bytes[0:8", "bytes[a:b]", "bytes[0:8]x", "bytes_until:", 'bytes_until:\q', "proxy_tlv:cn" ], pool: a }
pools:
  a: { nodes: [ "a:1883" ], protocol: h2c, send_proxy: v2 }
  b: { nodes: [ "b:1883" ], send_proxy: on }
