package human

import (
	"fmt"
	"strconv"
	"time"
)

const day = 24 * time.Hour

// DurationExact formats d as in a configuration file, without rounding: "24h" instead of "24h0m0s".
func DurationExact(d time.Duration) string {
	switch {
	case d > 0 && d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d > 0 && d%time.Minute == 0:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return d.String()
}

// DurationTwoUnits formats d in its two largest units, down to seconds: "3d4h", "12m5s", "59s". A
// negative duration is "0s".
func DurationTwoUnits(d time.Duration) string {
	d = max(0, d.Round(time.Second))
	switch {
	case d >= day:
		return fmt.Sprintf("%dd%dh", d/day, d%day/time.Hour)
	case d >= time.Hour:
		return fmt.Sprintf("%dh%dm", d/time.Hour, d%time.Hour/time.Minute)
	case d >= time.Minute:
		return fmt.Sprintf("%dm%ds", d/time.Minute, d%time.Minute/time.Second)
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

// DurationRounded rounds d to one unit, from milliseconds to hours: "12 ms", "0.3 s", "45 s", "10
// min", "72 h".
func DurationRounded(d time.Duration) string {
	switch {
	case d < 100*time.Millisecond:
		return strconv.FormatInt(d.Milliseconds(), 10) + " ms"
	case d < 10*time.Second:
		return strconv.FormatFloat(d.Round(100*time.Millisecond).Seconds(), 'f', -1, 64) + " s"
	case d < 2*time.Minute:
		return strconv.FormatFloat(d.Round(time.Second).Seconds(), 'f', -1, 64) + " s"
	case d < 2*time.Hour:
		return strconv.FormatFloat(d.Round(time.Minute).Minutes(), 'f', -1, 64) + " min"
	}
	return strconv.FormatFloat(d.Round(time.Hour).Hours(), 'f', -1, 64) + " h"
}

// Age truncates d to one unit, from seconds to days: "0 s", "90 s", "5 min", "3 hours", "2 days".
func Age(d time.Duration) string { return age(max(d, 0), "hours") }

// AgeShort is like Age, but abbreviates hours as "h" and prints at least "1 s".
func AgeShort(d time.Duration) string { return age(max(d, time.Second), "h") }

func age(d time.Duration, hours string) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d %s", d/time.Hour, hours)
	}
	return Count(int64(d/day), "day")
}

// Seconds formats d in seconds with one decimal: "2.5 s".
func Seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// Millis formats d in milliseconds, with one decimal below 100 ms: "12.3 ms", "2500 ms".
func Millis(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	if ms >= 99.95 {
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.1f ms", ms)
}

// LatencyFromSeconds formats a latency given in seconds: "0.7 ms", "104 ms", "2.5 s".
func LatencyFromSeconds(seconds float64) string {
	switch {
	case seconds < 0.01:
		return fmt.Sprintf("%.1f ms", seconds*1000)
	case seconds < 1:
		return fmt.Sprintf("%.0f ms", seconds*1000)
	}
	return fmt.Sprintf("%.1f s", seconds)
}

// LatencyFromMillis formats a latency given in milliseconds. Unlike LatencyFromSeconds, it prints
// at least "0.1 ms" and chooses the unit after rounding, so 999.7 is "1.0 s" and not "1000 ms".
func LatencyFromMillis(ms float64) string {
	switch {
	case ms < 9.95:
		return fmt.Sprintf("%.1f ms", max(ms, 0.1))
	case ms < 999.5:
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.1f s", ms/1000)
}

// LatencyFromMicros formats a latency given in microseconds, with about three significant digits:
// "87 us", "1.25 ms", "2.50 s".
func LatencyFromMicros(us float64) string {
	switch {
	case us >= 1e6:
		return fmt.Sprintf("%.2f s", us/1e6)
	case us >= 1e4:
		return fmt.Sprintf("%.1f ms", us/1e3)
	case us >= 1e3:
		return fmt.Sprintf("%.2f ms", us/1e3)
	}
	return fmt.Sprintf("%.0f us", us)
}
