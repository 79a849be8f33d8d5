pools: { fn: { nodes: [ "a:1" ] } }
gossip:
  listen: "8080"
  member: lb 1
  advertise: lb1.example.com
  join: [ "unix:/run/x", "lb2:http", "0.0.0.0", "", lb2 ]
  key: [ gossip.key, text, missing.key ]
  seeds: lb3
