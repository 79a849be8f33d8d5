base: &base
  homes: 2
pools:
  a: { <<: *base }
  b: !pool { nodes: [ "10.0.0.11:8080" ] }
  c: { homes: !!int "2" }
  ? [ d ]
  : {}
