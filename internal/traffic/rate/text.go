package rate

import (
	"fmt"
	"net/netip"
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

// Text returns a limit as it is written in the configuration, such as 200/min.
func Text(r core.Rate) string {
	var per string
	switch r.Per {
	case time.Second:
		per = "s"
	case time.Minute:
		per = "min"
	case time.Hour:
		per = "h"
	case 24 * time.Hour:
		per = "day"
	default:
		per = human.DurationExact(r.Per)
	}
	return fmt.Sprintf("%d/%s", r.Count, per)
}

// Describe returns a limit with all its settings, such as "100/s by key (burst 20)".
func Describe(r core.Rate) string {
	text := Text(r) + " by client"
	if r.ByKey {
		text = Text(r) + " by key"
	}
	if r.Burst != r.Count {
		text += fmt.Sprintf(" (burst %d)", r.Burst)
	}
	return text
}

// NetworkText formats the result of [Subject.Network].
func NetworkText(client netip.Prefix) string {
	switch {
	case !client.IsValid():
		return "(no address)"
	case client.IsSingleIP():
		return client.Addr().String()
	}
	return client.String()
}
