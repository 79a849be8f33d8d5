pools: { fn: { nodes: [ "10.0.0.11:8080" ] } }
admin:
  socket: /a/directory/whose/name/was/made/by/a/program/that/knows/no/end/0123456789abcdef0123456789abcdef0123456789abcdef/lb.sock
