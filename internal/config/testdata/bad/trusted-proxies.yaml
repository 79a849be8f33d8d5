listeners:
  web:
    trust: [ 10.0.0.0/8 ]
  typo: { address: ":82", trusted_proxy: 10.0.0.0/8 }
trusted_proxies: 10.0.0.0/8
engine: auto
pools: { fn: { nodes: [ "10.0.0.1:80" ] } }
