package top

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/admin/api"
)

func TestLimitedKeysFitTheWindowAndAreAllPrinted(t *testing.T) {
	for _, v := range []*api.View{sample(3), sampleOverview(0)} {
		for i := range 5 {
			v.Limited = append(v.Limited, api.Limited{Text: fmt.Sprintf("Key k%d\x1b[2J is over 100/s.", i)})
		}
		for height, want := range map[int]int{12: 0, 24: 1, 40: 3} {
			got := text(showing(v, 100, height))
			if strings.Count(got, "is over 100/s") != want || (want > 0 && !strings.Contains(got, fmt.Sprintf("and %d more", 5-want))) || strings.Contains(got, "\x1b[2J") {
				t.Errorf("window of %d rows: want %d limited keys, escaped, and a count of the rest if any is shown; got:\n%s", height, want, got)
			}
		}
		var printed strings.Builder
		if err := Print(&printed, v); err != nil || strings.Count(printed.String(), "is over 100/s") != 5 {
			t.Errorf("Print: want all 5 limited keys, got error %v and:\n%s", err, &printed)
		}
	}
}
