package route

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"roost"
	"roost/internal/traffic/mqtt"
)

// Values of KeyOp.Index for the fields of an MQTT CONNECT.
const (
	mqttClientID = iota
	mqttUsername
	mqttWillTopic
	mqttUserProperty
)

// parseMQTT parses the argument of mqtt:FIELD.
func parseMQTT(arg string, off int) (roost.KeyOp, error) {
	fields := []string{mqttClientID: "client_id", mqttUsername: "username", mqttWillTopic: "will_topic", mqttUserProperty: "user_property"}
	field, name, named := strings.Cut(arg, ":")
	op := roost.KeyOp{From: roost.FromMQTT, Index: slices.Index(fields, strings.ReplaceAll(strings.ToLower(field), "-", "_")), Name: name}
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

func parseJSON(arg string, off int) (roost.KeyOp, error) {
	if strings.HasPrefix(arg, "$.") || strings.HasPrefix(arg, ".") {
		return roost.KeyOp{}, errorAt(off, "a JSON path must begin with a member name; write for example json:params.org")
	}
	return roost.KeyOp{From: roost.FromJSON, Name: arg}, checkName("json", arg, off)
}

// firstMessage returns r.First, truncated to roost.MaxMessage.
func firstMessage(r *roost.Request) string { return r.First[:min(len(r.First), roost.MaxMessage)] }

func mqttField(message string, op *roost.KeyOp) string {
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

// maxJSONDepth limits nesting in the part of a message that precedes its key.
const maxJSONDepth = 64

// appendJSON appends the string, number or boolean at path. It stops reading after that value, so a
// message may have any length, and the first of two members with the same name wins. more is true
// if the message ends before the result is known.
func appendJSON(dst []byte, message, path string) (_ []byte, ok, more bool) {
	s := scanner{src: message, plain: true, dst: dst}
	s.next()
	s.skipSpace()
	valid := s.seek(path, maxJSONDepth) && (s.found != claimNumber || s.c != end)
	if valid && s.found >= claimText {
		return s.dst, true, false
	}
	return dst, false, !valid && s.c == end
}

// seek reads an object or an array up to and including the value at path. Array elements are named
// 0, 1 and so on.
func (s *scanner) seek(path string, depth int) bool {
	closing := int('}')
	if s.c == '[' {
		closing = ']'
	}
	if depth == 0 || !s.take('{') && !s.take('[') {
		return false
	}
	for i := int64(0); ; i++ {
		if s.skipSpace(); s.take(closing) {
			return true
		}
		if i > 0 && !s.take(',') {
			return false
		}
		s.skipSpace()
		match := nameMatch{want: path, ok: true}
		if closing == ']' {
			var digits [20]byte
			for _, c := range strconv.AppendInt(digits[:0], i, 10) {
				match.add(c)
			}
		} else if !s.memberName(&match) {
			return false
		}
		switch rest, exact := match.end(); {
		case exact:
			return s.claim(depth - 1)
		case rest != "" && (s.c == '{' || s.c == '['):
			if ok := s.seek(rest, depth-1); !ok || s.found != claimNone {
				return ok
			}
		case !s.skipValue(depth - 1):
			return false
		}
	}
}
