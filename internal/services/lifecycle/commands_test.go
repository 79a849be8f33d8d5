package lifecycle

import (
	"testing"

	"roost/internal/core"
)

func TestLatestOrderDecidesWhetherAStoppingProgramStartsAgain(t *testing.T) {
	checkScenarios(t, map[string]scenario{
		"restart, then stop":    {running(onDemand, Restart, Stop), drainsAndExits, is(Stopped)},
		"stop, then restart":    {running(onDemand, Stop, Restart), drainsAndExits, is(Starting)},
		"restart, then removal": {running(onDemand, Restart, Unwanted{}), drainsAndExits, is(Removed)},
		"removal, then return":  {running(permanent, Unwanted{}, Wanted{permanent}), drainsAndExits, is(Starting)},
		"kill, then return":     {running(onDemand, Restart, Unwanted{Now: true}, Wanted{onDemand}), Ended{}, is(Stopped)},
	})
}

func TestServiceWithoutAProgramIsRemovedAtOnce(t *testing.T) {
	checkScenarios(t, map[string]scenario{
		"stopped":    {Wanted{onDemand}, Unwanted{Now: true}, is(Removed)},
		"in backoff": {starting(onDemand, crashes), Unwanted{}, is(Removed)},
	})
}

func TestReloadRestartsAProgramWithOutdatedSettings(t *testing.T) {
	checkScenarios(t, map[string]scenario{
		"user":        {running(onDemand), Wanted{asShop(core.Service{User: "www"})}, is(Draining)},
		"environment": {running(onDemand), Wanted{asShop(core.Service{Environment: []string{"A=1"}})}, is(Draining)},
		"listener":    {running(onDemand), Wanted{ownListener}, is(Draining)},
	})
}
