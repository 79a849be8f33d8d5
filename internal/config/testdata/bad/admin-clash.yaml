pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
listeners:
  web: { address: ":7070" }
admin: { listen: "127.0.0.1:7070" }
