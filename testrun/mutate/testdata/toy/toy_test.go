package toy

import "testing"

func TestLimit(t *testing.T) {
	if !admits(true, 2) || admits(true, 3) {
		t.Error("want a limit of 3")
	}
}
