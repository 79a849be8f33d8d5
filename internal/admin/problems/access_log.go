package problems

// withAccessLog completes advice that refers to the access log, which is off by default.
func (f *finder) withAccessLog(advice string) string {
	if f.traffic.AccessLogOff {
		return "Turn the access log on with log.access or --access-log. " + advice
	}
	return advice
}
