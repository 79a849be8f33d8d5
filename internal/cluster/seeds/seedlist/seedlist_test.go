package seedlist

import (
	"bytes"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestListParsingAcceptsCommonFormats(t *testing.T) {
	const clean = "10.0.0.1\nlb2:7\n[fd00::3]:7946\n"
	for _, text := range []string{clean, "\ufeff# ours\r\n10.0.0.1 # é\r\n\r\nLB2:7\r\nFD00::3", "::ffff:10.0.0.1\t10.0.0.1, lb2:07; [fd00::3]",
		`["10.0.0.1","lb2:7","fd00::3"]`, "[\n \"10.0.0.1\",\n \"lb2:7\",\n \"fd00::3\"\n]",
		"\xff\xfe" + strings.Join(strings.Split(clean, ""), "\x00") + "\x00"} {
		if got, notes := Parse([]byte(text)); strings.Join(got, " ") != "10.0.0.1:7946 lb2:7 [fd00::3]:7946" || notes != nil {
			t.Errorf("Parse(%q) = %q, %q; want the three normalized addresses and no notes", text, got, notes)
		}
	}
	for _, wrong := range []string{"a:0", "a:65536", "a 7946", "10.0.0.256", "0.0.0.0", "http://a", "error: no such tag", "a\x1bb", ":7", "IP", "None", "null"} {
		got, notes := Parse([]byte("one\n" + wrong + "\ntwo"))
		if len(got) != 2 || len(notes) != 1 || !strings.HasPrefix(notes[0], "line 2 ") {
			t.Errorf("Parse with %q in line 2 = %q, %q; want 2 addresses and a note on line 2", wrong, got, notes)
		}
	}
}

func TestListInAnotherEncodingIsLeftOutWithItsCause(t *testing.T) {
	for text, want := range map[string]string{"# ours\rlb1\rlb2\r": "use line feeds", "l\x00b\x001\x00": "save the file as UTF-8"} {
		if got, notes := Parse([]byte(text)); got != nil || len(notes) != 1 || !strings.Contains(notes[0], want) {
			t.Errorf("Parse(%q) = %q, %q; want only a note with %q", text, got, notes, want)
		}
	}
}

func at(minute int) time.Time { return time.Date(2026, 1, 1, 0, minute, 0, 0, time.UTC) }

func seed(port uint16, minute int) Seed {
	return Seed{"lb", netip.AddrPortFrom(netip.IPv6Loopback(), port), at(minute)}
}

func ring(key byte, created time.Time, changes uint64) Ring {
	return Ring{[][]byte{bytes.Repeat([]byte{key}, KeySize)}, created, changes}
}

func TestSeedsExpireUnlessRewrittenOrReachable(t *testing.T) {
	o := Object{Seeds: []Seed{seed(1, 19), seed(2, 11), seed(3, 10), seed(4, 0), seed(5, 99)}}
	o, err := o.With(seed(1, 20), Ring{}, []string{"[::1]:4"})
	if want := []Seed{seed(1, 20), seed(2, 11), seed(4, 0)}; err != nil || !slices.Equal(o.Seeds, want) {
		t.Errorf("With: seeds = %v, error %v; want %v", o.Seeds, err, want)
	}
	for port := range uint16(100) {
		o, _ = o.With(seed(port+1, 20), Ring{}, nil)
	}
	if len(o.Seeds) != MaxSeeds || o.Seeds[0] != seed(100, 20) {
		t.Errorf("seeds after 100 writes = %v, want %d with the latest first", o.Seeds, MaxSeeds)
	}
}

func TestKeySelectionForTheObject(t *testing.T) {
	const own, found = 1, 2
	for name, c := range map[string]struct {
		own, found Ring
		want       byte
	}{
		"the first balancer":              {ring(own, time.Time{}, 0), Ring{}, own},
		"the second balancer":             {ring(own, time.Time{}, 9), ring(found, at(5), 0), found},
		"a deleted object":                {ring(own, at(1), 0), Ring{}, own},
		"a newcomer recreated the object": {ring(own, at(1), 0), ring(found, at(2), 3), own},
		"a newcomer finds an older key":   {ring(own, at(2), 3), ring(found, at(1), 0), found},
		"a restored backup":               {ring(own, at(1), 3), ring(found, at(1), 0), own},
		"a missed rotation":               {ring(own, at(1), 1), ring(found, at(1), 3), found},
		"two rotations":                   {ring(own, at(1), 3), ring(found, at(1), 3), found},
		"a configured key":                {Ring{}, ring(found, at(1), 0), found},
	} {
		if o, err := (Object{Ring: c.found}).With(seed(1, 3), c.own, nil); err != nil || !o.Ring.Valid() || o.Ring.Keys[0][0] != c.want {
			t.Errorf("%s: With: keyring = %v, error %v; want a valid one with key %d", name, o.Ring, err, c.want)
		}
	}
}

func TestForeignObjectsAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		`{"seeds":[{"address":"[fd00::1]","port":"9999"}]}`: "not written by Roost",
		`{"roost":1,`:               "damaged",
		`{"roost":2,"seeds":7}`:     "later version",
		`{"roost":1,"cluster":"b"}`: `cluster "b"`,
		`{"roost":1,"cluster":"a","keyring":{"keys":["AA=="],"created":"2026-01-01T00:00:00Z"}}`: "keyring",
	} {
		if _, err := Decode([]byte(text), "a"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("Decode(%s) = %v, want an error containing %q", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte("a:1, [fe80::1%eth0] # b\n10.0.0.1"))
	f.Fuzz(func(t *testing.T, text []byte) {
		got, notes := Parse(text)
		again, _ := Parse([]byte(strings.Join(got, "\n")))
		if len(got) > MaxSeeds || len(notes) > maxNotes || !slices.Equal(got, again) {
			t.Errorf("Parse = %q, %q, and reparsing gives %q; want the same addresses, at most %d, and at most %d notes", got, notes, again, MaxSeeds, maxNotes)
		}
	})
}

func FuzzDecode(f *testing.F) {
	body, _ := Object{format, "a", ring(1, at(0), 1), []Seed{seed(2, 0)}}.Encode()
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		o, err := Decode(body, "a")
		if err != nil {
			return
		}
		o, _ = o.With(seed(1, 1), ring(2, at(1), 0), nil)
		if body, err = o.Encode(); err != nil {
			return // JSON decodes some time zones that it cannot encode
		}
		if again, err := Decode(body, "a"); err != nil || !again.Ring.Valid() || len(again.Seeds) != len(o.Seeds) {
			t.Errorf("Decode(%s) = %+v, %v; want a valid keyring and %d seeds", body, again, err, len(o.Seeds))
		}
	})
}
