package view

import "math"

// significant rounds x to the given number of significant digits. It returns 0 unless x is positive
// and finite.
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

// shareOf returns the rounded ratio part/whole. It never rounds to exactly 0 or 1.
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
		shares[i] = (upTo - given) / parts
		given = upTo
	}
	return shares
}

// roundUp returns the smallest of 1, 2 and 5 times a power of ten that is at least x, which must be
// positive.
func roundUp(x float64) float64 {
	power := math.Pow10(int(math.Floor(math.Log10(x))))
	for _, factor := range []float64{1, 2, 5} {
		if factor*power >= x {
			return factor * power
		}
	}
	return 10 * power
}
