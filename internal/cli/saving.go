package cli

import (
	"fmt"
	"io"

	"roost/internal/core"
)

// savingNotes tells the operator that a command waits for a program that saves its data, which can take minutes.
type savingNotes map[core.ServiceID]bool

// print writes the note for s if it is due, once for each service.
func (printed savingNotes) print(w io.Writer, s *core.ServiceStatus) {
	if s.KeptUpBy == core.SavesData && !printed[s.ID] {
		printed[s.ID] = true
		fmt.Fprintf(w, "waiting for %s\n", describeSaving(s))
	}
}

func describeSaving(s *core.ServiceStatus) string {
	return line("service %s: %s", s.ID, core.SavesData)
}
