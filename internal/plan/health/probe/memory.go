package probe

import (
	"bytes"
	"encoding/json"
	"strconv"
)

// memoryOf returns the fraction in a body such as {"memory": 0.98}, or 0. It ignores integers,
// because health pages also use that name for other things: 1 may mean a gigabyte, or "OK".
func memoryOf(body []byte) float64 {
	var members map[string]json.RawMessage // a struct would also match "Memory"
	if !bytes.Contains(body, []byte(`"memory"`)) || json.Unmarshal(body, &members) != nil {
		return 0
	}
	text := string(members["memory"])
	used, err := strconv.ParseFloat(text, 64)
	if err != nil || used <= 0 || used > 1 || text == "1" {
		return 0
	}
	return used
}
