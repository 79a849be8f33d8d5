listeners:
  web:
    trusted_proxies: [ 10.0.0.0/8 ]
    trust: [ 0.0.0.0/0 ]
  empty: { address: ":81", Trust: [], trusted-proxies: [] }
  typo: { address: ":82", trusted_proxy: 10.0.0.0/8 }
trust: 10.0.0.0/8
pools: { fn: { nodes: [ "10.0.0.1:80" ] } }
