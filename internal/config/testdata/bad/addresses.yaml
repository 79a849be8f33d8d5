listeners:
  a: { address: "8080" }
  b: { address: ":http" }
  c: { address: ":70000" }
  d: { address: "unix:run/x.sock" }
  e: { address: "::1:80" }
  f: { address: "" }
pools:
  fn:
    nodes:
      - http://10.0.0.11:8080/x
      - 10.0.0.11
      - 10.0.0.11:0
      - ":8080"
      - "2001:db8::1"
      - "[2001:db8::1]"
      - "[2001:db8::1:80"
      - "[10.0.0.1]:80"
      - 10.0.0.300:80
      - 127.1:80
      - 0x7f.1:80
      - 0.0.0.0:80
      - 239.1.1.1:80
      - 169.254.169.254:80
      - "[fe80::1]:80"
      - "[fd00:ec2::254]:80"
      - a b:80
      - -a:80
      - a..b:80
      - "bücher:80"
      - a:80*
      - a:80*0
      - a:80*1e9
      - "n 1=a:80"
      - "=a:80"
      - unix:relative
      - { name: x }
      - { address: "a:80", weight: heavy }
      - { address: "a:81", port: 80 }
      - 17
      - ~
