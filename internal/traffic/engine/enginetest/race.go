package enginetest

import "roost/internal/testkit/budgettest"

// RaceEnabled reports whether the race detector is enabled.
const RaceEnabled = budgettest.RaceEnabled
