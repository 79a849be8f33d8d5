package config

import (
	"cmp"
	"net/textproto"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
)

const (
	// tracesPath is the collectors' path for OTLP over HTTP, and grpcPort is their port for OTLP
	// over gRPC.
	tracesPath = "/v1/traces"
	grpcPort   = "4317"
	maxHeaders = 32
)

// readTracing declares the tracing settings. A bare URL is short for the endpoint setting, and "on"
// for an empty block. Omitted settings come from OpenTelemetry's variables; see tracing_env.go.
func (d *decoder) readTracing(v value, t *core.Tracing) {
	if d.collect == nil {
		if !v.written() || isNull(v.n) {
			v.setEffective(off)
			return
		}
		if v.n.Kind == yaml.ScalarNode {
			v.words = []string{off, "true"}
			text, ok := d.text(v)
			if !ok || text == off {
				return
			}
			v.clearEffective()
			block := blockNode("endpoint", v.n)
			if text == "true" {
				block = &yaml.Node{Kind: yaml.MappingNode}
			}
			block.Line = v.n.Line
			block.Column = v.n.Column
			if flag, ok := d.flags[v.n]; ok {
				d.flags[block] = flagOrigin{name: flag.name}
			}
			v.n = block
		}
	}
	env := otelEnv{d: d, at: v}
	ownEndpoint := false
	disabled := false
	d.section(v,
		setting{name: "endpoint", kind: "URL", nested: true, read: func(v value) {
			ownEndpoint = v.written()
			disabled = env.disables(ownEndpoint)
			if ownEndpoint {
				t.Endpoint = d.collectorURL(v)
			} else if d.collect == nil && !disabled {
				t.Endpoint = env.readEndpoint(v)
			}
		}, doc: "The collector that receives OTLP over HTTP. Without a path, `/v1/traces` is added. Its credentials and query are never shown. The default comes from `$OTEL_EXPORTER_OTLP_TRACES_ENDPOINT` or `$OTEL_EXPORTER_OTLP_ENDPOINT`, and is otherwise `http://localhost:4318`."},
		setting{name: "sample", kind: "0% to 100%", def: "1%", read: func(v value) {
			if v.preset && !disabled {
				v.n = textNode(cmp.Or(env.sample(), v.n.Value))
			}
			t.Sample = d.share(v)
		}, doc: "The share of requests without a `traceparent` for which a trace begins, such as `0.1%`. The others follow the decision in their `traceparent`. `$OTEL_TRACES_SAMPLER` replaces the default."},
		setting{name: "service_name", kind: "text", def: "roost", read: func(v value) {
			if !disabled {
				t.Resource = env.resource()
			}
			if v.preset {
				v.n = textNode(cmp.Or(env.get(otelServiceName), t.Resource["service.name"], v.n.Value))
			}
			t.ServiceName, _ = d.text(v)
		}, doc: "The `service.name` of the spans. `$OTEL_SERVICE_NAME` replaces the default."},
		setting{name: "headers", kind: "values by name", read: func(v value) { t.Headers = d.secretHeaders(v) },
			doc: "Header fields for the collector, such as `{ Authorization: \"Bearer ${TOKEN}\" }`. Their values are never shown. They are added to those in `$OTEL_EXPORTER_OTLP_HEADERS`."},
	)
	switch {
	case disabled:
		*t = core.Tracing{}
		v.clearEffective()
		v.setEffective(off)
		v.addComment("turned off by " + env.disabledBy())
	case !ownEndpoint || env.describes(t.Endpoint):
		env.addHeaders(t)
		env.checkTransport()
	}
}

func (d *decoder) collectorURL(v value) string {
	text := d.callback(v)
	u, err := url.Parse(text)
	if text == "" || err != nil {
		return ""
	}
	d.checkCollectorPort(v, u)
	if u.Path == "" || u.Path == "/" {
		u.Path = tracesPath
	}
	return u.String()
}

func (d *decoder) checkCollectorPort(v value, u *url.URL) {
	if u.Port() == grpcPort {
		d.warn(v, CodeValue, "write 4318", "collectors expect gRPC on port %s, but Roost sends OTLP over HTTP", grpcPort)
	}
}

// share reads a percentage that may have decimals, as a number from 0 to 1.
func (d *decoder) share(v value) float64 {
	text, ok := d.text(v)
	if !ok {
		return 0
	}
	number, isPercent := strings.CutSuffix(strings.Trim(text, spaces), "%")
	n, err := strconv.ParseFloat(strings.Replace(strings.Trim(number, spaces), ",", ".", 1), 64)
	switch {
	case err != nil || (!isPercent && n != 0): // a bare 1 could mean 1% or 100%
		d.fail(v, CodeValue, "write for example 1%, or 100% for all", "%s is not a percentage", quoted(text))
	case !(n >= 0 && n <= 100):
		d.fail(v, CodeRange, "", "%s is not between 0%% and 100%%", quoted(text))
	default:
		v.setEffective(strconv.FormatFloat(n, 'f', -1, 64) + "%")
		return n / 100
	}
	return 0
}

func (d *decoder) secretHeaders(v value) map[string]core.Secret {
	headers := map[string]core.Secret{}
	d.eachEntry(v, "NAME", maxHeaders, func(key, val value) {
		text, ok := d.text(val)
		name := textproto.CanonicalMIMEHeaderKey(key.n.Value)
		switch text = strings.TrimSpace(text); {
		case !ok:
		case !isToken(name):
			d.fail(key, CodeValue, "", "%s is not the name of a header field", quoted(key.n.Value))
		case headers[name] != nil:
			d.fail(key, CodeDuplicate, "", "%s appears twice, in two spellings", quoted(name))
		case strings.ContainsFunc(text, unicode.IsControl):
			d.fail(val, CodeValue, "", "the value of %s has a line break or another control character", quoted(name))
		default:
			headers[name] = core.Secret(text)
		}
		if val.effective != nil {
			val.effective.Value = "${" + headerVariable(name) + "}"
			val.effective.Tag = "!!str"
			val.addComment("the value is not shown")
		}
	})
	return headers
}

// headerVariable returns the variable that replaces a header's value in the effective
// configuration, such as HEADER_X_API_KEY.
func headerVariable(name string) string {
	return "HEADER_" + strings.Map(func(c rune) rune {
		if c = unicode.ToUpper(c); (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') {
			return c
		}
		return '_'
	}, name)
}
