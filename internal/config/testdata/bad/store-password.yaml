pools: { fn: { nodes: [ "a:1" ] } }
store: "postgres:/fn:hush-hush@db/fn"
