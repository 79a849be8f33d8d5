pools: { fn: { nodes: [ "a:1" ] } }
gossip: { listen: off, join: lb2 }
