package main

import (
	"encoding/json"
	"fmt"
	"path/filepath"
)

// object is a JSON object.
type object = map[string]any

func (s setup) nodeAddresses() (addresses []string) {
	for _, port := range s.nodes {
		addresses = append(addresses, fmt.Sprintf("127.0.0.1:%d", port))
	}
	return addresses
}

func jsonText(o object) string {
	text, _ := json.Marshal(o) // maps, slices, strings and numbers always encode
	return string(text)
}

// caddy configures Caddy with its defaults, but without its admin API, automatic HTTPS and HTTP/3,
// and with enough idle connections to the nodes.
func caddy(s setup) ([]string, map[string]string, []string) {
	routes := []object{{"handle": caddyProxy(s, s.nodeAddresses())}}
	if s.c.Pools > 0 {
		routes = nil
		for _, p := range s.pools() {
			routes = append(routes, object{"match": []object{{"host": []string{p.host}}}, "handle": caddyProxy(s, p.nodes[:])})
		}
	}
	server := object{"listen": []string{fmt.Sprintf("127.0.0.1:%d", s.port)}, "routes": routes,
		"automatic_https": object{"disable": true}, "protocols": []string{"h1", "h2"}}
	apps := object{"http": object{"servers": object{"in": server}}}
	logs := object{"default": object{"level": "ERROR", "exclude": []string{"http.log.access"}}}
	if s.c.Front == TLS {
		server["tls_connection_policies"] = []object{{"protocol_min": "tls1.3"}}
		apps["tls"] = object{"certificates": object{"load_files": []object{{"certificate": s.tls.cert, "key": s.tls.key}}}}
	} else if s.c.Streams > 0 {
		server["protocols"] = []string{"h1", "h2c"}
	}
	if s.c.Realistic {
		server["logs"] = object{}
		logs["access"] = object{"include": []string{"http.log.access"}, "encoder": object{"format": "json"},
			"writer": object{"output": "file", "filename": s.accessLog(), "roll": false}}
	}
	conf := filepath.Join(s.dir, "caddy.json")
	text := jsonText(object{"admin": object{"disabled": true, "config": object{"persist": false}}, "logging": object{"logs": logs}, "apps": apps})
	return []string{"run", "--config", conf}, map[string]string{conf: text},
		[]string{fmt.Sprint("GOMAXPROCS=", s.c.Threads), "XDG_DATA_HOME=" + s.dir, "XDG_CONFIG_HOME=" + s.dir}
}

func caddyProxy(s setup, addresses []string) []object {
	var upstreams []object
	for _, a := range addresses {
		upstreams = append(upstreams, object{"dial": a})
	}
	proxy := object{"handler": "reverse_proxy", "upstreams": upstreams,
		"load_balancing": object{"selection_policy": object{"policy": "header", "field": "X-Key"}},
		"transport":      object{"protocol": "http", "keep_alive": object{"max_idle_conns_per_host": 512}}}
	if s.c.Realistic {
		proxy["health_checks"] = object{"active": object{"uri": s.healthPath(), "interval": "2s"}}
	}
	return []object{proxy}
}
