pools: { shop: { service: shop } }
services: { shop: { command: [ shop ], port: 1, instances: 0-4 } }
gossip: { listen: "10.0.0.1:7946", member: lb1, join: [ lb2 ] }
