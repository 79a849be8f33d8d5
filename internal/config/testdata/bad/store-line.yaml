{ pools: { fn: { nodes: [ "a:1" ] } }, store: "mysql://fn:hush/hush@tcp(db:3306)", loop: std }
