pools: { fn: { nodes: [ "10.0.0.11:8080" ] } }
listeners: { web: { address: "unix:/run/lb.sock" } }
admin:
  listen: unix:/run/admin.sock
  tls: { cert: good.pem, key: other.key }
  names: [ LB.example.com, 10.0.0.1, "*.example.com", "lb.example.com:7070", "" ]
  socket: /run/lb.sock
  token: ""
  open_metrics: "yes"
  opne_metrics: true
