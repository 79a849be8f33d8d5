verson: 1
listeners:
  web:
    adress: ":8080"
    limits: { idle-timeout: 60s }
routes:
  - match: { pathh: "/" }
    kee: path
    pool: fn
pools:
  fn:
    nodess: [ "10.0.0.11:8080" ]
    health: { intervall: 2s, fal: 3 }
