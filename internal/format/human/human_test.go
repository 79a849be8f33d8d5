package human

import (
	"math"
	"testing"
	"time"
)

// check runs a subtest that compares format's result for each input with the table.
func check[T comparable](t *testing.T, name string, format func(T) string, table map[T]string) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		for in, want := range table {
			if got := format(in); got != want {
				t.Errorf("%s(%v) = %q, want %q", name, in, got, want)
			}
		}
	})
}

func TestNumbers(t *testing.T) {
	check(t, "Thousands", Thousands[int64], map[int64]string{
		0: "0", 7: "7", 999: "999", 1000: "1,000", 12345678: "12,345,678", -100: "-100", -1234: "-1,234", -123456: "-123,456",
		math.MinInt64: "-9,223,372,036,854,775,808",
	})
	check(t, "ThousandsUnsigned", Thousands[uint64], map[uint64]string{math.MaxUint64: "18,446,744,073,709,551,615"})
	check(t, "Count", func(n int) string { return Count(n, "node") }, map[int]string{0: "0 nodes", 1: "1 node", 1204: "1,204 nodes"})
	check(t, "Plural", func(n int) string { return Plural(n, "key moves", "keys move") }, map[int]string{
		0: "0 keys move", 1: "1 key moves", 2000: "2,000 keys move",
	})
	check(t, "Rate", Rate, map[float64]string{
		0: "0", 0.001: "0.1", 9.94: "9.9", 9.95: "10", 1204.4: "1,204", 999_999.4: "999,999", 999_999.5: "1.00 M",
	})
}

func TestPercentages(t *testing.T) {
	check(t, "PercentFloor", PercentFloor, map[float64]string{0: "0 %", 0.0009: "0 %", 0.57: "57 %", 0.99999: "99.9 %", 1: "100 %"})
	check(t, "PercentFloorFixed", PercentFloorFixed, map[float64]string{0: "0.0 %", 0.57: "57.0 %", 0.99999: "99.9 %", 1: "100.0 %"})
	check(t, "PercentClamped1", func(x float64) string { return PercentClamped(x, 1) }, map[float64]string{
		0: "0.0 %", 1e-6: "0.1 %", 0.1236: "12.4 %", 0.99999: "99.9 %", 1: "100.0 %",
	})
	check(t, "PercentClamped2", func(x float64) string { return PercentClamped(x, 2) }, map[float64]string{1e-6: "0.01 %", 0.99999: "99.99 %"})
	check(t, "PercentNonzero", PercentNonzero, map[float64]string{
		0: "0.0 %", 0.00002: "0.002 %", 0.0004: "0.04 %", 0.125: "12.5 %", 0.99999: "100.0 %",
	})
}

func TestSizes(t *testing.T) {
	check(t, "Bytes", Bytes, map[int64]string{0: "0 KiB", 1<<20 - 1: "1023 KiB", 1 << 20: "1 MiB", 1<<30 - 1: "1023 MiB", 3 << 29: "1.5 GiB"})
	check(t, "BytesExact", BytesExact, map[int64]string{
		0: "0B", 1025: "1025B", 64 << 10: "64KiB", 3 << 29: "1536MiB", 1 << 30: "1GiB", 2 << 40: "2TiB",
	})
}

func TestDurations(t *testing.T) {
	const ms, s, m, h = time.Millisecond, time.Second, time.Minute, time.Hour
	type table = map[time.Duration]string
	check(t, "DurationExact", DurationExact, table{0: "0s", 1500 * ms: "1.5s", 90 * s: "1m30s", 90 * m: "90m", 24 * h: "24h", -h: "-1h0m0s"})
	check(t, "DurationTwoUnits", DurationTwoUnits, table{-s: "0s", 59 * s: "59s", 59600 * ms: "1m0s", 2*h + 5*m: "2h5m", 76 * h: "3d4h"})
	check(t, "DurationRounded", DurationRounded, table{
		0: "0 ms", 99 * ms: "99 ms", 260 * ms: "0.3 s", 2 * s: "2 s", 44600 * ms: "45 s", 2 * m: "2 min", 2 * h: "2 h", 72 * h: "72 h",
	})
	check(t, "Age", Age, table{-s: "0 s", 119900 * ms: "119 s", 2 * m: "2 min", 119 * m: "119 min", 2 * h: "2 hours", 48 * h: "2 days"})
	check(t, "AgeShort", AgeShort, table{-s: "1 s", 0: "1 s", 119 * s: "119 s", 2 * m: "2 min", 47 * h: "47 h", 71 * h: "2 days"})
	check(t, "Seconds", Seconds, table{0: "0.0 s", 2540 * ms: "2.5 s", 2 * m: "120.0 s"})
	check(t, "Millis", Millis, table{0: "0.0 ms", 12340 * time.Microsecond: "12.3 ms", 99960 * time.Microsecond: "100 ms", 2500 * ms: "2500 ms"})
}

func TestLatencies(t *testing.T) {
	type table = map[float64]string
	check(t, "LatencyFromSeconds", LatencyFromSeconds, table{0: "0.0 ms", 0.0007: "0.7 ms", 0.104: "104 ms", 0.9997: "1000 ms", 2.5: "2.5 s"})
	check(t, "LatencyFromMillis", LatencyFromMillis, table{0.01: "0.1 ms", 0.7: "0.7 ms", 9.96: "10 ms", 104: "104 ms", 999.7: "1.0 s"})
	check(t, "LatencyFromMicros", LatencyFromMicros, table{87: "87 us", 1250: "1.25 ms", 12340: "12.3 ms", 2.5e6: "2.50 s"})
}
