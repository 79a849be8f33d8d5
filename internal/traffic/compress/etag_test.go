package compress

import "testing"

func TestCopyTagFindsOnlyUsableCopies(t *testing.T) {
	var r Request
	r.AddField("Accept-Encoding", "gzip")
	for list, want := range map[string]string{
		`"a,b-roost-zstd", "a,b-roost-gzip"`:             `"a,b-roost-gzip"`,
		`W/"a,b-roost-gzip"`:                             `W/"a,b-roost-gzip"`,
		`W/"b" ,W/"a,b" , "c"`:                           `W/"a,b"`,
		`"a,b", W/"a,bc", W/"a,b"c, *`:                   "",
		`"a,b-gzip", "a-roost-gzip", W/"a,b-roost-zstd"`: "",
	} {
		if got := r.CopyTag(list, `"a,b"`); got != want {
			t.Errorf("CopyTag(%#q) = %#q, want %#q", list, got, want)
		}
	}
}
