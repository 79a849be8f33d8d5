package config

import (
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// checkListeners reports route settings that the route's listeners cannot support, such as paths on
// TCP listeners or leading bytes on HTTP listeners. If the route has only TCP listeners, it also
// changes the default key to client_ip.
func (d *decoder) checkListeners(r *routeDraft, takers []*listenerDraft) {
	var raw, http *listenerDraft
	for _, l := range takers {
		if l.conf.Settings.Protocol == core.ServesTCP {
			raw = l
		} else {
			http = l
		}
	}
	if (raw == nil && http == nil) || r.broken {
		return
	}
	if raw != nil && http == nil && !r.key.isExplicit() && r.answer == "" {
		k, err := route.ParseKey("client_ip", route.Scope{})
		if err == nil {
			r.rt.Keys = []core.KeyProgram{k}
			r.key.setEffective(k.Text)
		}
	}
	if raw != nil {
		for _, part := range r.http {
			if part.name == "respond" && r.blocksClients() {
				continue
			}
			d.fail(part.at, CodeConflict, r.listenerHint(), "%s applies only to HTTP, but listener %s has protocol: tcp", part.name, raw.conf.Name)
		}
	}
	for i := range r.rt.Keys {
		k := &r.rt.Keys[i]
		for j := range k.Ops {
			switch op := &k.Ops[j]; op.From {
			case core.FromPath, core.FromURL, core.FromCapture, core.FromSegment, core.FromMethod, core.FromQuery, core.FromField, core.FromCookie, core.FromJWT, core.FromHost,
				core.FromConversation:
				if raw != nil {
					d.fail(r.keyValue(), CodeConflict, r.tcpKeyHint(op), "the key %s applies only to HTTP, but listener %s has protocol: tcp", quoted(k.Text), raw.conf.Name)
				}
			case core.FromBytes:
				if http != nil {
					d.fail(r.keyValue(), CodeConflict, r.listenerHint(), "the key %s applies only to TCP connections, but listener %s has protocol: http", quoted(k.Text), http.conf.Name)
				}
			case core.FromProxyTLV:
				for _, l := range takers {
					if !l.conf.Settings.ProxyProtocol {
						d.fail(r.keyValue(), CodeConflict, "write proxy_protocol: true in the listener", "the key %s needs a PROXY header, but listener %s does not accept one", quoted(k.Text), l.conf.Name)
						break
					}
				}
			}
		}
	}
}

// keyValue returns the position of the route's key, or of the route if it uses the default key.
func (r *routeDraft) keyValue() value {
	if r.key.isExplicit() {
		return r.key
	}
	return r.at
}

// listenerHint returns a hint on how to restrict a route to listeners of one protocol.
func (r *routeDraft) listenerHint() string {
	if len(r.listeners) == 0 {
		return "restrict the route to some listeners: match: { listener: NAME }"
	}
	return "split it into two routes"
}

// tcpKeyHint returns a hint on which keys can replace op on TCP listeners.
func (r *routeDraft) tcpKeyHint(op *core.KeyOp) string {
	if op.From == core.FromHost {
		return "write sni"
	}
	if !r.key.isExplicit() {
		return r.listenerHint()
	}
	return "choose from sni, client_ip, bytes[0:8], bytes_until, mqtt, json, proxy_tlv and cert"
}
