package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"roost/internal/core"
)

// memberValue is the stored form of a member. It is keyed by the member's ID.
type memberValue struct {
	Incarnation core.Incarnation `json:"incarnation"`
	Roles       core.Roles       `json:"roles"`
	Addr        string           `json:"addr"`
	Version     string           `json:"version,omitempty"`
}

// EncodeMember encodes a member, without its ID, as a JSON object of at most MaxValue bytes.
func EncodeMember(m core.Member) (string, error) {
	text, err := json.Marshal(memberValue{m.Incarnation, m.Roles, m.Addr, m.Version})
	if err == nil && m.ID == "" {
		err = errors.New("missing id")
	}
	for _, s := range []string{string(m.ID), m.Addr, m.Version} {
		if err == nil {
			err = checkName(s)
		}
	}
	if err != nil {
		return "", fmt.Errorf("encode member %q: %w", m.ID, err)
	}
	return string(text), nil
}

// DecodeMember decodes the output of EncodeMember. Unlike edits and manifests, members may have
// unknown fields: they are never written back, and old and new versions must find each other while
// a cluster is being upgraded.
func DecodeMember(store string, id core.MemberID, text string) (core.Member, error) {
	var v memberValue
	err := json.Unmarshal([]byte(text), &v)
	if err == nil && !strings.HasPrefix(text, "{") {
		err = errors.New("value is not a JSON object")
	}
	if err != nil {
		return core.Member{}, &Error{Corrupt, store, fmt.Errorf("read member %q: %w", id, err)}
	}
	return core.Member{ID: id, Incarnation: v.Incarnation, Roles: v.Roles, Addr: v.Addr, Version: v.Version}, nil
}
