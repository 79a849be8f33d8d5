pools: { fn: { nodes: [ "a:1" ] } }
gossip: { join: lb2 }
