listeners:
  "web 1": {}
  -x: {}
  web:
    trusted_proxies: [ 10.0.0.0/33, 10.0.0.1/8, any ]
    forwarded: xff
    via: "a b"
    http2: on
    upgrades: [ h2c, "web socket" ]
    debug_header: 1
pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
