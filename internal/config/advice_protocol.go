package config

import (
	"slices"

	"roost/internal/core"
)

// The registered ports of MQTT. MQTT over WebSocket normally uses others.
const (
	mqttPort    = 1883
	mqttTLSPort = 8883
)

// checkForgottenProtocol warns about a listener that serves HTTP only by default, although its
// clients probably use plain MQTT.
func (d *decoder) checkForgottenProtocol(f *configDraft) {
	readsMQTT := func(r *core.Route) bool { return r.Reads(core.FromMQTT) }
	for _, l := range f.listeners {
		isDefaultHTTP := l.conf.Settings.Protocol == core.ServesHTTP && l.conf.Service == "" && !f.at.contains("listeners."+l.conf.Name+".protocol")
		looksLikeMQTT := l.parsed.port == mqttPort || (l.parsed.port == mqttTLSPort && slices.ContainsFunc(l.bound, readsMQTT))
		if !isDefaultHTTP || !looksLikeMQTT {
			continue
		}
		fix := "write protocol: tcp, or protocol: http if the clients use WebSockets"
		if d.flags != nil {
			fix = "add --tcp, unless the clients use WebSockets"
		}
		d.warn(l.address, CodeValue, fix, "%d is the port of MQTT, but the listener serves HTTP, so it refuses MQTT clients", l.parsed.port)
	}
}
