package cli

import (
	"fmt"
	"time"

	"roost"
	"roost/internal/format/human"
)

// fileProblems reports TLS files that listeners cannot use since they changed.
func fileProblems(s *roost.Status, now time.Time) (lines []string) {
	for _, f := range s.StaleFiles {
		what, effect := "the certificate", "the old one is still served"
		switch f.Setting {
		case "client_ca":
			what, effect = "the client CAs", "the old ones are still used"
		case "client_crl":
			what, effect = "the revocation lists", "the old ones are still used"
		case "ticket_keys":
			what, effect = "the ticket keys", "the old ones are still used"
		case "ocsp":
			what, effect = "the OCSP response", "none is stapled"
		}
		lines = append(lines, clean(fmt.Sprintf("listener %s: %s in %s could not be loaded for the last %s; %s: %s", f.Listener, what, f.File, human.DurationTwoUnits(now.Sub(f.Since)), effect, f.Reason)))
	}
	return lines
}
