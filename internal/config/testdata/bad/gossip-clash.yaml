listeners: { web: { address: ":7946" } }
pools: { fn: { nodes: [ "a:1" ] } }
gossip: { join: lb2, key: gossip.key }
