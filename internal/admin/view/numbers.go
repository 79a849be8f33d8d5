package view

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

// significant rounds to so many digits. What is no positive number becomes 0.
func significant(x float64, digits int) float64 {
	if !(x > 1e-12) || math.IsInf(x, 0) {
		return 0
	}
	decimals := digits - 1 - int(math.Floor(math.Log10(x)))
	if decimals < 0 {
		return math.Round(x/math.Pow10(-decimals)) * math.Pow10(-decimals)
	}
	return math.Round(x*math.Pow10(decimals)) / math.Pow10(decimals)
}

func roundRate(x float64) float64 {
	if x < 100 {
		return significant(x, 2)
	}
	return math.Round(x)
}

// shareOf is 0 only if part is, and 1 only if it is the whole.
func shareOf(part, whole float64) float64 {
	if part > 0 && part >= whole {
		return 1
	}
	return min(significant(part/whole, 2), 0.99)
}

// apportion rounds shares to multiples of 1/parts so that they still add up to 1.
func apportion(parts float64, shares ...float64) []float64 {
	var sum, given float64
	for i, s := range shares {
		sum += s
		upTo := math.Round(sum * parts)
		shares[i], given = (upTo-given)/parts, upTo
	}
	return shares
}

func percent(share float64) string {
	return strconv.FormatFloat(math.Floor(share*1000+1e-6)/10, 'f', -1, 64) + " %"
}

// count is as in "1 key" and "1,200 keys".
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return thousands(n) + " " + noun
}

func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

func span(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", max(d/time.Second, 1))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return count(int(d/(24*time.Hour)), "day")
}
