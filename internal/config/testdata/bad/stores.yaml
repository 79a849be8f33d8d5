state: ""
store: sqlite3
pools: { fn: { nodes: [ "10.0.0.11:8080" ] } }
