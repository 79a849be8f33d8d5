pools:
  rooms: { nodes: [ "10.0.0.1:80" ], keeps: rooms, strict: true }
  games: { nodes: [ "10.0.0.1:81" ], owner: one, hold_for: 4s }
  fn: { nodes: [ "10.0.0.1:82" ], hold_for: 1s, relay: sometimes }
routes: [ { pool: fn } ]
