package h1

// fieldNames holds the lower-case name of each FieldID. Like byLength, it is read-only.
var fieldNames = [...]string{
	Connection:          "connection",
	ContentLength:       "content-length",
	ContentType:         "content-type",
	Cookie:              "cookie",
	Date:                "date",
	EarlyData:           "early-data",
	EndpointLoadMetrics: "endpoint-load-metrics",
	Expect:              "expect",
	Forwarded:           "forwarded",
	FXLBWait:            "xxx-fxlb-wait",
	Host:                "host",
	HTTP2Settings:       "http2-settings",
	KeepAlive:           "keep-alive",
	MaxForwards:         "max-forwards",
	ProxyAuthenticate:   "proxy-authenticate",
	ProxyAuthorization:  "proxy-authorization",
	ProxyConnection:     "proxy-connection",
	RetryAfter:          "retry-after",
	TE:                  "te",
	Trailer:             "trailer",
	TransferEncoding:    "transfer-encoding",
	Upgrade:             "upgrade",
	Via:                 "via",
	XForwardedFor:       "x-forwarded-for",
	XForwardedHost:      "x-forwarded-host",
	XForwardedProto:     "x-forwarded-proto",
	RoostRelay:          "roost-relay",
	LoadMetricsBin:      "endpoint-load-metrics-bin",
	LoadMetricsJSON:     "endpoint-load-metrics-json",
}

// byLength lists the FieldIDs by the length of their names.
var byLength = [...][3]FieldID{
	2:  {TE},
	3:  {Via},
	4:  {Host, Date},
	6:  {Cookie, Expect},
	7:  {Trailer, Upgrade},
	9:  {Forwarded},
	10: {Connection, EarlyData, KeepAlive},
	11: {RetryAfter, RoostRelay},
	12: {ContentType, MaxForwards},
	13: {FXLBWait},
	14: {ContentLength, HTTP2Settings},
	15: {XForwardedFor},
	16: {ProxyConnection, XForwardedHost},
	17: {TransferEncoding, XForwardedProto},
	18: {ProxyAuthenticate},
	19: {ProxyAuthorization},
	21: {EndpointLoadMetrics},
	25: {LoadMetricsBin},
	26: {LoadMetricsJSON},
}

// fieldIDOf returns the FieldID for a name, which must be a token.
func fieldIDOf(name []byte) FieldID {
	if len(name) >= len(byLength) {
		return Other
	}
	for _, id := range byLength[len(name)] {
		if id == Other {
			break
		}
		if equalFold(name, fieldNames[id]) {
			return id
		}
	}
	return Other
}

// lineReader reads one field line that may arrive in pieces: field-name ":" OWS field-value OWS
// CRLF (RFC 9112, 5). The zero lineReader is at the start of a line, and it returns to that state
// after each complete line.
type lineReader struct {
	response bool // in a response head, white space before the colon is dropped (RFC 9112, 5.1)
	bareLF   bool // all lines of this response head end in a bare LF
	scan     int  // bytes of the line read so far
	name     int  // end of the name; 0 until found
	colon    int  // position of the colon; 0 until found
}

// read continues parsing b, which must start at the beginning of the line. base is added to all
// spans. used is the length of the complete line including its ending, or 0 if more input is
// needed. An empty line yields a field without a name.
func (l *lineReader) read(b []byte, base uint32) (f Field, used int, _ Reason) {
	i := l.scan
	name := l.name
	colon := l.colon
	if colon == 0 {
		if name == 0 {
			i += spanName(b[i:])
			if i == len(b) {
				l.scan = i
				return f, 0, 0
			}
			name = i
		}
		if l.response && name > 0 {
			for i < len(b) && (b[i] == ' ' || b[i] == '\t') {
				i++
			}
			if i == len(b) {
				l.scan = i
				l.name = name
				return f, 0, 0
			}
		}
		if name == 0 || b[i] != ':' {
			return l.notAField(b, name)
		}
		colon = i
		i++
	}
	i += spanText(b[i:])
	end := len("\r\n")
	if l.bareLF || len(b) < i+2 || b[i] != '\r' || b[i+1] != '\n' {
		var r Reason
		if end, r = l.end(b[i:], ErrFieldValueInvalid); end == 0 {
			l.scan = i
			l.name = name
			l.colon = colon
			return f, 0, r
		}
	}
	l.scan = 0
	l.name = 0
	l.colon = 0
	from, to := colon+1, i
	for from < to && (b[from] == ' ' || b[from] == '\t') {
		from++
	}
	for to > from && (b[to-1] == ' ' || b[to-1] == '\t') {
		to--
	}
	f.Name = Span{base, base + uint32(name)}
	f.Value = Span{base + uint32(from), base + uint32(to)}
	f.ID = fieldIDOf(b[:name])
	return f, i + end, 0
}

// notAField handles a line that does not start with a name and a colon; b[i] is the first
// unexpected byte. The line is either empty or invalid.
func (l *lineReader) notAField(b []byte, i int) (_ Field, used int, r Reason) {
	blank := b[i] == ' ' || b[i] == '\t'
	switch {
	case i == 0 && blank:
		r = ErrObsFold
	case i == 0:
		used, r = l.end(b, ErrFieldNameInvalid)
	case blank:
		r = ErrFieldNameSpace // tolerating this has caused vulnerabilities in proxies (RFC 9112, 5.1)
	case b[i] == '\r' || b[i] == '\n':
		r = ErrFieldColonMissing
	default:
		r = ErrFieldNameInvalid
	}
	return Field{}, used, r
}

// end is like lineEnd, but expects a bare LF if l.bareLF is set.
func (l *lineReader) end(b []byte, other Reason) (n int, _ Reason) {
	switch {
	case !l.bareLF || len(b) == 0:
		return lineEnd(b, other)
	case b[0] == '\n':
		return 1, 0
	case b[0] == '\r':
		return 0, ErrBareLF // mixed line endings make the line boundaries ambiguous
	}
	return 0, other
}

// lineEnd reads CRLF at the start of b. n is 2, or 0 if the CRLF is incomplete or invalid. It
// returns other if b starts with neither CR nor LF.
func lineEnd(b []byte, other Reason) (n int, _ Reason) {
	switch {
	case len(b) == 0:
		return 0, 0
	case b[0] == '\n':
		return 0, ErrBareLF
	case b[0] != '\r':
		return 0, other
	case len(b) == 1:
		return 0, 0
	case b[1] != '\n':
		return 0, ErrBareCR
	}
	return 2, 0
}
