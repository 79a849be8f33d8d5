listeners:
  one:   { address: ":80" }
  two:   { address: "0.0.0.0:80" }
  three: { address: "[::]:80" }
  four:  { address: "127.0.0.1:7070" }
  five:  { address: "localhost:9000" }
  six:   { address: "127.0.0.1:9000" }
  seven: { address: "unix:/run/a.sock" }
  eight: { address: "unix:/run/./a.sock" }
  nine:  { address: "127.0.0.1:0" }
  ten:   { address: "127.0.0.1:0" }
  last:  { address: "127.0.0.2:9000" }
pools:
  fn: { nodes: [ "10.0.0.11:8080" ] }
