// Package human formats numbers, sizes, durations and common errors for people to read.
//
// Several functions format the same kind of value with different rounding or units. Their results
// appear in command output, logs and the API, so replacing one with another is a visible change.
package human

import (
	"fmt"
	"math"
	"strconv"
)

// Integer is the set of integer types that Thousands, Count and Plural accept.
type Integer interface{ int | int32 | int64 | uint64 }

// Thousands formats n with commas between groups of three digits: "1,234,567".
func Thousands[N Integer](n N) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0 && s[i-1] != '-'; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Count formats n followed by a noun whose plural ends in "s": "1 node", "1,204 nodes".
func Count[N Integer](n N, noun string) string { return Plural(n, noun, noun+"s") }

// Plural formats n followed by one if n is 1, and by many otherwise: "1 key moves", "2 keys move".
func Plural[N Integer](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return Thousands(n) + " " + many
}

// Rate formats a number of events per second, without a unit: "0.1", "1,204", "1.50 M". A positive
// rate is never shown as zero.
func Rate(r float64) string {
	switch {
	case r > 0 && r < 9.95:
		return fmt.Sprintf("%.1f", max(r, 0.1))
	case r >= 999_999.5:
		return fmt.Sprintf("%.2f M", r/1e6)
	}
	return Thousands(int(math.Round(r)))
}

// PercentFloor formats a share between 0 and 1, rounded down to at most one decimal: "99.9 %", "50
// %".
func PercentFloor(share float64) string {
	return strconv.FormatFloat(floorPercent(share), 'f', -1, 64) + " %"
}

// PercentFloorFixed is like PercentFloor, but always prints the decimal: "50.0 %".
func PercentFloorFixed(share float64) string { return fmt.Sprintf("%.1f %%", floorPercent(share)) }

// floorPercent converts a share to a percentage rounded down to one decimal. The epsilon absorbs
// floating-point error in the share.
func floorPercent(share float64) float64 { return math.Floor(share*1000+1e-6) / 10 }

// PercentClamped formats a share with the given number of decimals. It prints 0 and 100 only for
// shares of exactly 0 and 1.
func PercentClamped(share float64, decimals int) string {
	p := share * 100
	step := math.Pow10(-decimals)
	if share > 0 && share < 1 {
		p = min(max(p, step), 100-step)
	}
	return fmt.Sprintf("%.*f %%", decimals, p)
}

// PercentNonzero formats a share with one decimal, or with as many as a positive share needs to
// differ from zero: "12.5 %", "0.002 %".
func PercentNonzero(share float64) string {
	decimals := 1
	for x := share; x > 0 && x < 0.0005; x *= 10 {
		decimals++
	}
	return fmt.Sprintf("%.*f %%", decimals, 100*share)
}

// Bytes formats an approximate size: "640 KiB", "52 MiB", "1.2 GiB".
func Bytes(n int64) string {
	switch {
	case n < 1<<20:
		return fmt.Sprintf("%d KiB", n>>10)
	case n < 1<<30:
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

// BytesExact formats a size as in a configuration file, in the largest unit that divides it:
// "64KiB", "1025B".
func BytesExact(n int64) string {
	for shift, unit := range []string{"B", "KiB", "MiB", "GiB"} {
		if n < 1<<(10*(shift+1)) || n&(1<<(10*(shift+1))-1) != 0 {
			return fmt.Sprintf("%d%s", n>>(10*shift), unit)
		}
	}
	return fmt.Sprintf("%dTiB", n>>40)
}
