pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
admin: { listen: "0.0.0.0:7070" }
