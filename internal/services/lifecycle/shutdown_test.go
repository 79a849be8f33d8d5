package services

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
	if got := shutdownTime(all); got != time.Minute {
		t.Errorf("shutdownTime() = %v, want 20 s for shop and 40 s for db", got)
	}
}
