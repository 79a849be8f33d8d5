module oldgossip

go 1.27.0

require (
	github.com/armon/go-metrics v0.0.0-20180917152333-f0300d1749da
	github.com/hashicorp/errwrap v1.0.0
	github.com/hashicorp/go-immutable-radix v1.0.0
	github.com/hashicorp/go-msgpack v0.0.0-20150518234257-fa3f63826f7c
	github.com/hashicorp/go-multierror v1.0.0
	github.com/hashicorp/go-sockaddr v0.0.0-20190103214136-e92cdb5343bb
	github.com/hashicorp/golang-lru v0.5.0
	github.com/hashicorp/memberlist v0.1.0
	github.com/miekg/dns v1.1.3
	github.com/sean-/seed v0.0.0-20170313163322-e2103e2c3529
	golang.org/x/crypto v0.0.0-20190103213133-ff983b9c42bc
	golang.org/x/net v0.0.0-20181201002055-351d144fa1fc
	golang.org/x/sys v0.0.0-20190109145017-48ac38b7c8cb
)
