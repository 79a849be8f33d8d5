pools: { fn: { nodes: [ "a:1" ] } }
store: "mysql://fn:hush-hush@db/fn
