package route

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/protocol/mqtt"
)

// Values of KeyOp.Index for the fields of an MQTT CONNECT.
const (
	mqttClientID = iota
	mqttUsername
	mqttWillTopic
	mqttUserProperty
)

// parseMQTT parses the argument of mqtt:FIELD.
func parseMQTT(arg string, off int) (core.KeyOp, error) {
	fields := []string{mqttClientID: "client_id", mqttUsername: "username", mqttWillTopic: "will_topic", mqttUserProperty: "user_property"}
	field, name, named := strings.Cut(arg, ":")
	op := core.KeyOp{From: core.FromMQTT, Index: slices.Index(fields, strings.ReplaceAll(strings.ToLower(field), "-", "_")), Name: name}
	switch {
	case op.Index < 0:
		msg := fmt.Sprintf("%q is not a field of MQTT's CONNECT; use one of mqtt:%s:NAME", field, strings.Join(fields, ", mqtt:"))
		return op, &SyntaxError{Off: off, Msg: msg, Got: field, Known: fields}
	case op.Index == mqttUserProperty:
		return op, checkName("mqtt:user_property", name, off+len(arg))
	case named:
		return op, errorAt(off+len(field), "unexpected text after mqtt:%s", field)
	}
	return op, nil
}

func parseJSON(arg string, off int) (core.KeyOp, error) {
	if strings.HasPrefix(arg, "$.") || strings.HasPrefix(arg, ".") {
		return core.KeyOp{}, errorAt(off, "a JSON path must begin with a member name; write for example json:params.org")
	}
	return core.KeyOp{From: core.FromJSON, Name: arg}, checkName("json", arg, off)
}

// firstMessage returns r.First, truncated to core.MaxMessage.
func firstMessage(r *core.Request) string { return r.First[:min(len(r.First), core.MaxMessage)] }

func mqttField(message string, op *core.KeyOp) string {
	c, _ := mqtt.ReadConnect(message)
	switch op.Index {
	case mqttClientID:
		return c.ClientID
	case mqttUsername:
		return c.Username
	case mqttWillTopic:
		return c.WillTopic
	}
	return c.UserProperty(op.Name)
}
