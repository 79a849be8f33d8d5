pools:
  fn: { nodes: [ "a:80" ] } # café
