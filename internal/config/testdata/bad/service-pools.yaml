pools:
  both: { service: shop, nodes: [ "a:1" ] }
  itself: { service: mail }
  unknown: { service: shpo, pins: { k: { nodes: [ shpo-1 ] } } }
  awake: { service: shop, health: { probe: /up }, limits: { idle_timeout: 1m }, pins: { k: { nodes: [ shop-2, shop-3 ] } } }
  long: { service: a23456789-b23456789-c23456789-d23456789-e23456789-f23456789-g2 }
routes:
  - { match: { path: /both }, pool: both }
listeners:
  web: { address: ":80" }
  mail: { address: ":25", service: mail }
services:
  shop: { command: [ shop ], port: 1, instances: 0-2 }
  mail: { command: [ mail ], port: 1 }
  a23456789-b23456789-c23456789-d23456789-e23456789-f23456789-g2: { command: [ long ], port: 1 }
