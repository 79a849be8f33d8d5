package services

import (
	"log/slog"
	"testing"

	"roost/internal/admin"
	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

func TestSupervisorMessagesReachTheScreenOfTheirService(t *testing.T) {
	events := admin.NewEvents(slog.DiscardHandler)
	s := &Services{o: Options{Log: slog.New(events)}}
	for _, c := range []struct {
		log     protocol.Log
		text    string
		service core.ServiceID
	}{
		{protocol.Log{Text: "shop: started"}, "shop: started", "shop"},
		{protocol.Log{Text: "shop" + instanceMark + "2: exited: status 1", Warn: true}, "shop-2: exited: status 1", "shop"},
		{protocol.Log{Text: "shop-2: started"}, "shop-2: started", "shop-2"},
	} {
		s.logSupervisorMessage(&c.log)
		if e := events.Latest(1)[0]; e.Message != c.text || e.Tag.Service != c.service {
			t.Errorf("%q is logged as %q for service %q, want %q for %q", c.log.Text, e.Message, e.Tag.Service, c.text, c.service)
		}
	}
}
