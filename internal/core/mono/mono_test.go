package mono

import (
	"encoding/json"
	"math"
	"testing"
	"time"
)

func TestOffsetConvertsInBothDirections(t *testing.T) {
	before := time.Now().Round(0)
	now, offset := Read()
	if got := offset.UTC(now); got.Sub(before).Abs() > time.Minute {
		t.Errorf("the time of day is %v, want about %v", got, before)
	}
	for _, step := range []time.Duration{0, time.Second, -time.Hour, 365 * 24 * time.Hour} {
		stepped := offset + Offset(step)
		if got := stepped.UTC(now).Sub(offset.UTC(now)); got != step {
			t.Errorf("a step of %v moves the time of day by %v", step, got)
		}
		if got := stepped.FromUnixNano(stepped.UnixNano(now)); got != now {
			t.Errorf("after a step of %v, converting %d twice gives %d", step, now, got)
		}
	}
}

func TestOffsetKeepsTheExtremes(t *testing.T) {
	offset := Offset(-time.Hour)
	if got := offset.UTC(0); got.UnixNano() != 0 {
		t.Errorf("UTC(0) = %v, want the Unix epoch", got)
	}
	if got := offset.FromUnixNano(math.MaxInt64); got != Never {
		t.Errorf("FromUnixNano of the latest time = %d, want Never", got)
	}
}

func TestTimeCannotBeEncoded(t *testing.T) {
	if text, err := json.Marshal(struct{ At Time }{Now()}); err == nil {
		t.Errorf("Marshal = %s, want an error", text)
	}
}
