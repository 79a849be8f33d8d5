package lifecycle

import (
	"cmp"
	"time"

	"roost/internal/core"
)

// ShutdownTime returns how long the slowest chain of dependent services may take to stop, at a shutdown without a deadline.
// It leaves out the SavingTime.
func ShutdownTime(all []core.Service) (longest time.Duration) {
	after := DependencyTimes(all)
	for _, s := range all {
		longest = max(longest, ownShutdownTime(s)+after[s.ID])
	}
	return longest
}

// SavingTime returns the most that programs which save their data can add to the ShutdownTime.
func SavingTime(all []core.Service) (sum time.Duration) {
	for _, s := range all {
		if s.StopTimeout == 0 {
			sum += maxWorkTime
		}
	}
	return sum
}

func ownShutdownTime(s core.Service) time.Duration { return drainTime + cmp.Or(s.StopTimeout, endTime) }

// DependencyTimes returns for each service how long its dependencies may take to stop after it.
func DependencyTimes(all []core.Service) map[core.ServiceID]time.Duration {
	byID := map[core.ServiceID]core.Service{}
	for _, s := range all {
		byID[s.ID] = s
	}
	times := map[core.ServiceID]time.Duration{}
	var after func(id core.ServiceID) time.Duration
	after = func(id core.ServiceID) time.Duration {
		if _, seen := times[id]; !seen {
			times[id] = 0 // ends a cycle
			var longest time.Duration
			for _, dependency := range byID[id].DependsOn {
				longest = max(longest, ownShutdownTime(byID[dependency])+after(dependency))
			}
			times[id] = longest
		}
		return times[id]
	}
	for _, s := range all {
		after(s.ID)
	}
	return times
}
