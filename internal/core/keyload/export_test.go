package keyload

// Extra returns the number of counters that a Meter has added.
func (c *Counters) Extra() int {
	if more := c.more.Load(); more != nil {
		return len(*more)
	}
	return 0
}
