package rate

// overflow records how much refill a bucket has recently discarded because it was full.
//
// A peer's requests are reported late and in batches. Had they been counted on time, that refill
// would have paid for them. Without this correction, a batch could empty a small bucket although its
// client is below the limit.
type overflow struct {
	ticks    [maxGap/interval + 1 + delayTicks]int32 // discarded nanoseconds in each interval; a ring
	observed int64                                   // time of the last observation
	used     int64                                   // refill time of the bucket at that observation
}

// delayTicks is the number of intervals allowed for the delivery of a report.
const delayTicks = 1

// begin starts the record. The past is unknown, so it assumes that a nearly full bucket has been
// discarding most of its refill.
func (o *overflow) begin(used, now int64) {
	o.observed = now
	o.used = used
	for i := range o.ticks {
		o.ticks[i] = int32(max(interval-used, 0))
	}
	*o.at(now / interval) = int32(max(now%interval-used, 0))
}

func (o *overflow) at(tick int64) *int32 { return &o.ticks[tick%int64(len(o.ticks))] }

// observe takes the bucket's current refill time, and the cost of the requests admitted since the
// last observation.
func (o *overflow) observe(used, cost, now int64) {
	discarded := used - (o.used + cost - (now - o.observed))
	last := o.observed / interval
	current := now / interval
	for tick := current; tick >= max(last, current-int64(len(o.ticks))+1); tick-- {
		if tick > last {
			*o.at(tick) = 0
		}
		elapsed := min(now, (tick+1)*interval) - max(o.observed, tick*interval)
		part := max(min(discarded, elapsed), 0)
		*o.at(tick) += int32(part)
		discarded -= part
	}
	o.observed = now
	o.used = used
}

// pay pays for requests of the last span with the refill that was discarded in that time, and returns
// the remaining cost. span must not exceed maxGap.
func (o *overflow) pay(cost, span, now int64) int64 {
	for tick := max((now-span)/interval-delayTicks, 0); tick <= now/interval; tick++ {
		part := min(cost, int64(*o.at(tick)))
		*o.at(tick) -= int32(part)
		cost -= part
	}
	return cost
}
