a: &a [ x, x, x, x, x, x, x, x, x, x ]
pools: &p
  fn: &f { nodes: &n [ "10.0.0.11:8080", *n ], pins: &pins { k: { homes: 2 }, l: *pins } }
  fm: *f
routes: [ *p, *a, *a ]
