package main

import (
	"bufio"
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestLayoutFitsDescriptorLimit(t *testing.T) {
	for _, c := range []struct {
		devices, limit int
		want           layout
	}{
		{100000, 20000, layout{Balancers: 12, Brokers: 8, Clients: 6}},
		{100000, 1 << 20, layout{Balancers: 4, Brokers: 5, Clients: 4}}, // bounded by local ports
		{1000, 20000, layout{Balancers: 3, Brokers: 4, Clients: 1}},
	} {
		if got, err := planLayout(c.devices, c.limit); err != nil || got != c.want {
			t.Errorf("planLayout(%d, %d) = %+v, %v; want %+v", c.devices, c.limit, got, err, c.want)
		}
	}
	if _, err := planLayout(1000, reservedFiles); err == nil {
		t.Error("planLayout accepted a limit that leaves no descriptors for devices")
	}
}

func TestTrackerFindsSplitAndMovedGroups(t *testing.T) {
	devices := newTracker(8, 2)
	place := func(brokers ...int) placement {
		for device, broker := range brokers {
			devices.record(device, broker, time.Time{})
		}
		return devices.snapshot()
	}
	before := place(1, 1, 2, 2, 1, 2, 1, offline)
	if want := []int{1, 2, offline, offline}; !slices.Equal(before.homes, want) || before.offline != 1 || before.disconnects != 1 {
		t.Errorf("placement = %+v, want homes %v, 1 device offline and 1 disconnect", before, want)
	}
	after := place(1, 1, 3, 3, 1, 1, 1, 1)
	if broken, moved := after.groupsAt(offline), after.movedSince(before); broken != 0 || moved != 1 {
		t.Errorf("%d groups are not whole and %d moved, want 0 and 1", broken, moved)
	}
}

func TestReportFailsOnFasterThanLinearGrowth(t *testing.T) {
	linear := func(devices int) result {
		d := time.Duration(devices) * time.Second
		s := stepResult{Whole: d, Settled: d, Gossip: 1000 * float64(devices)}
		return result{Devices: devices, RSS: 1024 * int64(devices), FinalRSS: 2048 * int64(devices), RestGossip: 500, Join: s, Drain: s, Kill: s}
	}
	if err := report(io.Discard, []result{linear(10), linear(100)}); err != nil {
		t.Errorf("report of linear growth = %v, want nil", err)
	}
	for want, change := range map[string]func(small, large *result){
		"RSS per device at rest":  func(_, large *result) { large.RSS += 1024 },
		"drain: all groups whole": func(_, large *result) { large.Drain.Whole += time.Second },
		"kill: gossip":            func(_, large *result) { large.Kill.Gossip += 1000 },
		"too small to compare":    func(small, _ *result) { small.RSS = -1 },
	} {
		small := linear(10)
		large := linear(100)
		change(&small, &large)
		if err := report(io.Discard, []result{small, large}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("report = %v, want an error with %q", err, want)
		}
	}
}

func TestPacketWithTwoByteLengthRoundTrips(t *testing.T) {
	want := bytes.Repeat([]byte("x"), 321)
	encoded := packet(typeRetainedPublish, want)
	if header := []byte{0x31, 0xc1, 0x02}; !bytes.HasPrefix(encoded, header) {
		t.Errorf("packet header = %x, want %x", encoded[:3], header)
	}
	first, body, err := readPacket(bufio.NewReader(bytes.NewReader(encoded)))
	if err != nil || first != typeRetainedPublish || !bytes.Equal(body, want) {
		t.Errorf("readPacket = %#x, %d bytes, %v; want %#x and the original %d bytes", first, len(body), err, typeRetainedPublish, len(want))
	}
}
