package config

// OpenTelemetry's environment variables supply the tracing settings that the configuration omits.
// They never turn tracing on, because platforms often set them for all processes, and an upgrade
// must not start exporting spans or rewriting traceparent. As the specification requires, an empty
// variable counts as unset, and an invalid one is ignored with a warning. The exception is an
// invalid endpoint, since spans and credentials would then go to the wrong place.

import (
	"cmp"
	"fmt"
	"maps"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"roost/internal/core"
)

const (
	otelDisabled    = "OTEL_SDK_DISABLED"
	otelExporter    = "OTEL_TRACES_EXPORTER"
	otelServiceName = "OTEL_SERVICE_NAME"
	otelResource    = "OTEL_RESOURCE_ATTRIBUTES"
	otelSampler     = "OTEL_TRACES_SAMPLER"
	otelSamplerArg  = "OTEL_TRACES_SAMPLER_ARG"
	// The exporter's options have a general variable, and one for traces that takes precedence.
	otlpGeneral = "OTEL_EXPORTER_OTLP_"
	otlpTraces  = "OTEL_EXPORTER_OTLP_TRACES_"

	defaultCollector = "http://localhost:4318"
)

// otelEnv reads OpenTelemetry's variables, and reports problems at the tracing setting.
type otelEnv struct {
	d  *decoder
	at value
}

// UnusedTracingVariable returns the name of the variable in getenv that names a collector, for a
// hint to an operator whose configuration leaves tracing off. It returns "" if there is none, or if
// the environment turns tracing off too.
func UnusedTracingVariable(getenv func(string) string) string {
	e := otelEnv{d: &decoder{system: system{otel: getenv}}}
	if name, text := e.option("ENDPOINT"); text != "" && e.disabledBy() == "" {
		return name
	}
	return ""
}

func (e otelEnv) get(name string) string {
	if e.d.otel == nil {
		return ""
	}
	text := strings.ToValidUTF8(strings.Trim(e.d.otel(name), spaces), "\ufffd")
	if text != "" && e.d.digest != nil {
		fmt.Fprintf(e.d.digest, "\x00%s=%s", name, text)
	}
	return text
}

// option returns the variable that sets an option of the exporter, and its value.
func (e otelEnv) option(option string) (name, text string) {
	if text := e.get(otlpTraces + option); text != "" {
		return otlpTraces + option, text
	}
	return otlpGeneral + option, e.get(otlpGeneral + option)
}

func (e otelEnv) ignore(name, format string, args ...any) {
	e.d.warn(e.at, CodeEnvironment, "", "$%s is ignored: %s", name, fmt.Sprintf(format, args...))
}

// disabledBy returns the variable that turns tracing off, or "".
func (e otelEnv) disabledBy() string {
	switch {
	case strings.EqualFold(e.get(otelDisabled), "true"):
		return otelDisabled
	case strings.EqualFold(e.get(otelExporter), "none"):
		return otelExporter
	}
	return ""
}

// disables reports whether the environment turns tracing off. It cannot if the configuration has
// its own endpoint.
func (e otelEnv) disables(ownEndpoint bool) bool {
	if text := lowerASCII(e.get(otelDisabled)); text != "" && text != "true" && text != "false" {
		e.ignore(otelDisabled, "%s is neither true nor false", quoted(text))
	}
	if text := lowerASCII(e.get(otelExporter)); text != "" && text != "none" && !strings.Contains(text, "otlp") {
		e.ignore(otelExporter, "Roost has only the exporter otlp")
	}
	by := e.disabledBy()
	if by != "" && ownEndpoint {
		e.ignore(by, "the configuration names an endpoint, and takes precedence")
	}
	return by != "" && !ownEndpoint
}

// endpoint returns the variable that names the collector, and the URL for traces. The URL is nil if
// the variable is invalid.
func (e otelEnv) endpoint() (name string, u *url.URL) {
	name, text := e.option("ENDPOINT")
	text = cmp.Or(text, defaultCollector)
	u, err := url.Parse(text)
	if err != nil || !isHTTPURL(text) {
		return name, nil
	}
	if name == otlpGeneral+"ENDPOINT" { // a base URL; the variable for traces is used as it is
		u = u.JoinPath(tracesPath)
	}
	u.Path = cmp.Or(u.Path, "/")
	return name, u
}

// readEndpoint returns the default for the omitted setting v.
func (e otelEnv) readEndpoint(v value) string {
	name, u := e.endpoint()
	if u == nil {
		e.d.fail(e.at, CodeEnvironment, "set it to a URL such as "+defaultCollector, "$%s is not an http or https URL", name)
		return ""
	}
	v.n = textNode(u.String())
	v.path = "$" + name
	e.d.checkCollectorPort(v, u)
	return e.d.callback(v)
}

// describes reports whether the exporter's variables are meant for the collector at endpoint. They
// are not if they name another collector, whose credentials must not be sent elsewhere.
func (e otelEnv) describes(endpoint string) bool {
	if _, text := e.option("ENDPOINT"); text == "" {
		return true
	}
	_, theirs := e.endpoint()
	ours, err := url.Parse(endpoint)
	return err == nil && theirs != nil && ours.Scheme == theirs.Scheme && strings.EqualFold(ours.Host, theirs.Host)
}

// sample returns the sampler's share of new traces as a percentage, or "" if no sampler is set.
func (e otelEnv) sample() string {
	sampler := lowerASCII(e.get(otelSampler))
	root, followsParent := strings.CutPrefix(sampler, "parentbased_")
	share := 1.0
	switch root {
	case "always_on":
	case "always_off":
		share = 0
	case "traceidratio":
		text := cmp.Or(e.get(otelSamplerArg), "1")
		if n, err := strconv.ParseFloat(text, 64); err == nil && n >= 0 && n <= 1 {
			share = n
		} else {
			e.ignore(otelSamplerArg, "%s is not a number from 0 to 1, so all requests are sampled", quoted(text))
		}
	default:
		if sampler != "" {
			e.ignore(otelSampler, "Roost has no sampler %s", quoted(sampler))
		}
		return ""
	}
	if !followsParent {
		e.d.warn(e.at, CodeEnvironment, "set it to parentbased_"+root, "$%s applies only to requests without a traceparent; the others follow their parent's decision", otelSampler)
	}
	return strconv.FormatFloat(100*share, 'g', 12, 64) + "%"
}

// pairs parses a list in the format key1=value1,key2=value2 with percent-encoding. If any entry is
// invalid, the whole list is ignored. Warnings do not quote the list, which may contain secrets.
func (e otelEnv) pairs(name, text string, valid func(key, value string) bool) map[string]string {
	var all map[string]string
	for i, entry := range strings.Split(text, ",") {
		if strings.Trim(entry, spaces) == "" {
			continue
		}
		key, val, ok := strings.Cut(entry, "=")
		key, keyErr := url.PathUnescape(strings.Trim(key, spaces))
		val, valErr := url.PathUnescape(strings.Trim(val, spaces))
		if !ok || key == "" || keyErr != nil || valErr != nil || !valid(key, val) {
			e.ignore(name, "entry %d is not a valid NAME=VALUE with percent-encoding", i+1)
			return nil
		}
		if all == nil {
			all = map[string]string{}
		}
		all[key] = val
	}
	return all
}

func (e otelEnv) resource() map[string]string {
	return e.pairs(otelResource, e.get(otelResource), func(key, value string) bool { return utf8.ValidString(key) && utf8.ValidString(value) })
}

// addHeaders adds the environment's header fields to t, except those that t already has.
func (e otelEnv) addHeaders(t *core.Tracing) {
	name, text := e.option("HEADERS")
	pairs := e.pairs(name, text, func(key, value string) bool {
		return isToken(key) && !strings.Contains(key, "/") && !strings.ContainsFunc(value, unicode.IsControl)
	})
	if len(pairs) == 0 {
		return
	}
	headers := map[string]core.Secret{}
	for key, val := range pairs {
		headers[textproto.CanonicalMIMEHeaderKey(key)] = core.Secret(val)
	}
	maps.Copy(headers, t.Headers)
	t.Headers = headers
}

// checkTransport warns about unsupported options without which the export is likely to fail.
func (e otelEnv) checkTransport() {
	if name, text := e.option("PROTOCOL"); text != "" && !strings.EqualFold(text, "http/protobuf") {
		e.ignore(name, "Roost sends only http/protobuf")
	}
	if name, text := e.option("CERTIFICATE"); text != "" {
		e.ignore(name, "Roost verifies the collector with the system's CAs")
	}
	if name, text := e.option("CLIENT_CERTIFICATE"); text != "" {
		e.ignore(name, "Roost sends no client certificate to the collector")
	}
}
