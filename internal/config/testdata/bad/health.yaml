pools:
  a: { health: { probe: tcp, min_version: 0.0.235, host: x } }
  b: { health: { probe: htpp } }
  c: { health: { probe: /ver sion } }
  d: { health: { probe: /version, expect: [ 200, 2xx ], min_version: "1.2" } }
  e: { health: { interval: 1s, timeout: 2s } }
  f: { health: { interval: 1ms, rise: 0, fall: 101, burst: -1 } }
  g: { health: { http: /version } }
  h: { health: { probe: /version, host: "a/b", expect: "200, 299-200" } }
routes: [ { pool: a } ]
