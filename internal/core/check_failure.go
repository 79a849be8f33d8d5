package core

// CheckFailure classifies the failures of a health check whose cause may be on the balancer's side:
// a setting, its network or its resolver. It is "" for other results.
type CheckFailure string

const (
	CheckNotFound    CheckFailure = "not_found"   // status 404
	CheckTimeout     CheckFailure = "timeout"     // connected, but no response in time
	CheckUnreachable CheckFailure = "unreachable" // the connection was neither accepted nor refused
	CheckResolver    CheckFailure = "resolver"    // the resolver failed, and the host name has no earlier addresses
)

// Explain describes a failure that all nodes of a pool have, and names the likely remedy. Both
// results are "" if f is unknown.
func (f CheckFailure) Explain() (problem, fix string) {
	switch f {
	case CheckNotFound:
		return "the health check gets a 404 from every node",
			"Set health.probe (--health) to a path that the nodes serve, or to tcp."
	case CheckTimeout:
		return "the health check times out on every node",
			"The nodes accept connections. If they are only slow, raise health.timeout and health.interval, or set health.probe (--health) to a faster path."
	case CheckUnreachable:
		return "this balancer cannot reach any node",
			"Check this balancer's network: its link, routes and firewall. If that works, check the nodes' machines and addresses."
	case CheckResolver:
		return "the resolver fails for the host name of every node",
			"Check the name servers in this machine's /etc/resolv.conf, and the network to them. If they work, check the nodes' names."
	}
	return "", ""
}
