package proxy

import (
	"testing"

	"roost/internal/core"
)

func TestSamplesOfKeylessRequestsNameTheNearMiss(t *testing.T) {
	s := newSite(t, core.MissingBalance)
	s.route().Keys[0].Ops[0].Name = "sid"
	var samples []core.KeylessSample
	s.x.Env.Keyless = func(sample core.KeylessSample) { samples = append(samples, sample) }
	for fields, want := range map[string]string{
		"Cookie: _gid=1; SID=secret":    "SID",
		"Cookie: PHPSESSID=secret":      "PHPSESSID",
		"Sid: secret":                   "Sid",
		"Sid: 1\r\nUser-Agent: chatbot": "Sid",
		"Cookie: SID=; sidebar=open":    "",
		"Cookie: SID=1; sid=has-a-key":  "",
	} {
		samples = nil
		s.begin("", fields)
		s.finish()
		got := ""
		for _, sample := range samples {
			got += string(sample.Sent[:sample.SentLen])
		}
		if got != want || len(samples) != min(len(want), 1) {
			t.Errorf("%s: %d samples name %q, want %q", fields, len(samples), got, want)
		}
	}
}

func TestHostFieldIsNoNearMiss(t *testing.T) {
	s := newSite(t, core.MissingBalance)
	s.route().Keys[0].Ops[0].Name = "host"
	s.x.Env.Keyless = func(sample core.KeylessSample) {
		t.Errorf("got a sample that names %q, want none", sample.Sent[:sample.SentLen])
	}
	s.begin("")
	s.finish()
}

func TestSamplesOfKeylessRequestsAreFewAndDoNotAllocate(t *testing.T) {
	s := newSite(t, core.MissingBalance)
	samples := 0
	s.x.Env.Keyless = func(core.KeylessSample) { samples++ }
	s.begin("", "Cookie: S=1")
	if n := testing.AllocsPerRun(30, func() { s.x.sampleKeyless(s.now) }); n != 0 {
		t.Errorf("a sample allocates %v times, want 0", n)
	}
	for range 1000 {
		s.x.sampleKeyless(s.now)
	}
	if samples != sampleBurst+1 {
		t.Errorf("got %d samples at one instant, want %d", samples, sampleBurst+1)
	}
}
