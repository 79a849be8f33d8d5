store: oracle://fn:hush-hush@db/fn
pools: { fn: { nodes: [ "a:1" ] } }
