pools: { fn: { nodes: [ "B.internal:8080" ] } }
