pools: { fn: { nodes: [ "10.0.0.11:8080" ] } }
admin:
  listen: ":7070"
  tls: { cert: good.pem }
  socket: unix:/run/lb.sock
