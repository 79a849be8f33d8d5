package main

import (
	"fmt"
	"path/filepath"
)

// traefik configures Traefik with its defaults, but without the check for new versions, and with
// enough idle connections to the nodes. Traefik cannot hash a header, so it hashes the client's
// address. Its files are JSON, which it reads as YAML.
func traefik(s setup) ([]string, map[string]string, []string) {
	routers, services := object{}, object{}
	add := func(name, host string, addresses []string) {
		var servers []object
		for _, a := range addresses {
			servers = append(servers, object{"url": "http://" + a})
		}
		router := object{"rule": "Host(`" + host + "`)", "service": name}
		if s.c.Front == TLS {
			router["tls"] = object{}
		}
		routers[name], services[name] = router, object{"loadBalancer": object{"strategy": "hrw", "servers": servers}}
	}
	if s.c.Pools > 0 {
		for i, p := range s.pools() {
			add(fmt.Sprint("app", i), p.host, p.nodes[:])
		}
	} else {
		add("app", host, s.nodeAddresses())
	}
	dynamic := object{"http": object{"routers": routers, "services": services}}
	if s.c.Front == TLS {
		dynamic["tls"] = object{"certificates": []object{{"certFile": s.tls.cert, "keyFile": s.tls.key}},
			"options": object{"default": object{"minVersion": "VersionTLS13"}}}
	}
	conf := filepath.Join(s.dir, "traefik-routes.yaml")
	args := []string{"--global.checkNewVersion=false", "--global.sendAnonymousUsage=false", "--serversTransport.maxIdleConnsPerHost=512",
		fmt.Sprintf("--entryPoints.in.address=127.0.0.1:%d", s.port), "--providers.file.filename", conf}
	return args, map[string]string{conf: jsonText(dynamic)}, []string{fmt.Sprint("GOMAXPROCS=", s.c.Threads)}
}
