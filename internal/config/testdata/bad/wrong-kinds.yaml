version: [1]
listeners: [ ":8080" ]
routes: { pool: fn }
pools:
  fn:
    nodes: { a: "10.0.0.11:8080" }
    homes:
    health: tcp
    limits: []
    pins: [ a ]
admin: 7070
log: info
store: { kind: memory }
