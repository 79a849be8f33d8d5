"\e]0;owned\a": 1
log: { access: "/\e[31m/x.log", level: "\e[2J" }
pools:
  fn: { nodes: [ "a:1" ], pins: { "\e[31m": { homes: 0 } } }
