package main

import (
	"fmt"
	"strconv"
	"strings"
)

// keyContestants replace the usual contestants in cases with Agent, which compare Roost with itself.
// The bodies have no prompt_cache_key, so the last contestant scans all of each.
var keyContestants = []contestant{
	{name: "header", peer: true, keys: `"header:X-Key"`, bin: "roost", start: roost},
	{name: "conversation", keys: `conversation`, bin: "roost", start: roost},
	{name: "json, conversation", keys: `"header:X-Session-ID", "json:prompt_cache_key", conversation`, bin: "roost", start: roost},
}

const agentBodySize = 400_000

// agentCode is the file that an agent reads in each turn. In JSON, it has an escape every few bytes.
const agentCode = `func (s *Store) Load(ctx context.Context, name string) (*Item, error) {
	if name == "" || strings.ContainsAny(name, "/\\") {
		return nil, fmt.Errorf("load %q: invalid name", name)
	}
	for i, dir := range s.dirs[1:] {
		item, err := read(ctx, filepath.Join(dir, name+".json"))
		if err == nil {
			s.log.Debug("found", "dir", dir, "tries", i+1)
			return item, nil
		}
	}
	return nil, ErrNotFound
}

`

// agentBody returns a coding agent's request in the conversation with the given key. About 60 KB of
// tools and instructions precede the first user message, and tool calls with source code follow it.
func agentBody(key string) []byte {
	prose := func(n int) string {
		return strconv.Quote(strings.Repeat("Use this for \"small\" changes only.\n- Read a file before you edit it, and keep its style. ", n))
	}
	b := []byte(`{"model":"m","stream":true,"tools":[`)
	for i := range 30 {
		b = fmt.Appendf(b, `{"type":"function","function":{"name":"tool_%d","description":%s,"parameters":{"type":"object","properties":{`, i, prose(8))
		for j := range 5 {
			b = fmt.Appendf(b, `"arg_%d":{"type":"string","description":%s},`, j, prose(1))
		}
		b = append(b[:len(b)-1], `},"required":["arg_0"],"additionalProperties":false}}},`...)
	}
	b = fmt.Appendf(b[:len(b)-1], `],"messages":[{"role":"system","content":%s},`, prose(150))
	b = fmt.Appendf(b, `{"role":"user","content":[{"type":"text","text":"Fix the bug of %s."},{"type":"text","text":%q}]}`, key, strings.Repeat(agentCode, 12))
	for i := 0; len(b) < agentBodySize; i++ {
		b = fmt.Appendf(b, `,{"role":"assistant","content":null,"tool_calls":[{"id":"call_%d","type":"function","function":{"name":"tool_1","arguments":%q}}]}`,
			i, `{"arg_0":"internal/store/load.go"}`)
		b = fmt.Appendf(b, `,{"role":"tool","tool_call_id":"call_%d","content":%q}`, i, strings.Repeat(agentCode, 1+i%12))
	}
	return append(b, "]}"...)
}
