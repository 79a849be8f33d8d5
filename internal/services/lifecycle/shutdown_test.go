package lifecycle

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestShutdownTimeCoversTheSlowestChain(t *testing.T) {
	all := []core.Service{
		{ID: "shop", DependsOn: []core.ServiceID{"cache", "db"}},
		{ID: "cache", DependsOn: []core.ServiceID{"cache"}},
		{ID: "db", StopTimeout: 30 * time.Second},
		{ID: "mail", StopTimeout: 40 * time.Second},
	}
	if got := ShutdownTime(all); got != time.Minute {
		t.Errorf("ShutdownTime() = %v, want 20 s for shop and 40 s for db", got)
	}
}
