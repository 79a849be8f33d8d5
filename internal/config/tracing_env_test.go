package config

import (
	"fmt"
	"strings"
	"testing"
)

// withOTel adds variables to w. They are given without the prefix OTEL_, and OTLP_ is short for
// EXPORTER_OTLP_.
func withOTel(w system, variables string) system {
	env := map[string]string{}
	for v := range strings.FieldsSeq(strings.ReplaceAll(variables, "OTLP_", "EXPORTER_OTLP_")) {
		name, text, _ := strings.Cut(v, "=")
		env["OTEL_"+name] = text
	}
	w.otel = func(name string) string { return env[name] }
	return w
}

func TestTracingUsesOTelVariables(t *testing.T) {
	const (
		none  = " 0  map[] map[]"
		local = "http://localhost:4318/v1/traces "
		plain = " roost map[] map[]"
	)
	w := testSystem(t)
	for _, c := range []struct{ setting, env, want, warning string }{
		{"", "OTLP_ENDPOINT=http://c TRACES_EXPORTER=otlp", none, ""},
		{"off", "OTLP_ENDPOINT=http://c", none, ""},
		{"on", "OTLP_ENDPOINT= SERVICE_NAME=", local + "0.01" + plain, ""},
		{"true", "OTLP_ENDPOINT=http://c", "http://c/v1/traces 0.01" + plain, ""},
		{"{}", "OTLP_ENDPOINT=http://c/base/", "http://c/base/v1/traces 0.01" + plain, ""},
		{"on", "OTLP_ENDPOINT=http://c OTLP_TRACES_ENDPOINT=http://t", "http://t/ 0.01" + plain, ""},
		{"on", "OTLP_HEADERS=a=hunter OTLP_TRACES_HEADERS=b=hunter%20+=,c=2", local + "0.01 roost map[B:hunter += C:2] map[]", ""},
		{"{ headers: { a: own } }", "OTLP_HEADERS=a=1,b=2", local + "0.01 roost map[A:own B:2] map[]", ""},
		{"http://own", "OTLP_ENDPOINT=http://c OTLP_HEADERS=a=1", "http://own/v1/traces 0.01" + plain, ""},
		{"http://own", "OTLP_HEADERS=a=1", "http://own/v1/traces 0.01 roost map[A:1] map[]", ""},
		{"on", "OTLP_HEADERS=a=1,hunter", local + "0.01" + plain, "entry 2"},
		{"on", "OTLP_HEADERS=a=hunter%0A", local + "0.01" + plain, "entry 1"},
		{"on", "RESOURCE_ATTRIBUTES=service.name=r,k=a%2Cb", local + "0.01 r map[] map[k:a,b service.name:r]", ""},
		{"on", "RESOURCE_ATTRIBUTES=service.name=r SERVICE_NAME=s", local + "0.01 s map[] map[service.name:r]", ""},
		{"{ service_name: own, sample: 5% }", "SERVICE_NAME=s TRACES_SAMPLER=always_on", local + "0.05 own map[] map[]", ""},
		{"on", "TRACES_SAMPLER=ParentBased_TraceIdRatio TRACES_SAMPLER_ARG=0.25", local + "0.25" + plain, ""},
		{"on", "TRACES_SAMPLER=parentbased_traceidratio TRACES_SAMPLER_ARG=2", local + "1" + plain, "not a number from 0 to 1"},
		{"on", "TRACES_SAMPLER=parentbased_always_off", local + "0" + plain, ""},
		{"on", "TRACES_SAMPLER=always_on", local + "1" + plain, "only to requests without a traceparent"},
		{"on", "TRACES_SAMPLER=xray", local + "0.01" + plain, "no sampler"},
		{"on", "TRACES_SAMPLER_ARG=0.5", local + "0.01" + plain, ""},
		{"on", "SDK_DISABLED=TRUE OTLP_ENDPOINT=bad", none, ""},
		{"on", "TRACES_EXPORTER=none", none, ""},
		{"on", "SDK_DISABLED=1", local + "0.01" + plain, "neither true nor false"},
		{"http://own", "SDK_DISABLED=true", "http://own/v1/traces 0.01" + plain, "takes precedence"},
		{"on", "OTLP_PROTOCOL=grpc", local + "0.01" + plain, "only http/protobuf"},
		{"on", "OTLP_ENDPOINT=http://me:hunter@c:4317", "http://me:hunter@c:4317/v1/traces 0.01" + plain, "expect gRPC"},
	} {
		cfg, found := parse("roost.yaml", []byte(onePool+"tracing: "+c.setting), withOTel(w, c.env))
		if cfg == nil {
			t.Errorf("tracing: %s with %q is rejected: %+v", c.setting, c.env, found)
			continue
		}
		headers := map[string]string{}
		for name, text := range cfg.Tracing.Headers {
			headers[name] = string(text)
		}
		if got := fmt.Sprintf("%s %v %s %v %v", cfg.Tracing.Endpoint, cfg.Tracing.Sample, cfg.Tracing.ServiceName, headers, cfg.Tracing.Resource); got != c.want {
			t.Errorf("tracing: %s with %q: settings %q, want %q", c.setting, c.env, got, c.want)
		}
		var text strings.Builder
		found.Text(&text)
		if (c.warning == "") != (len(found) == 0) || !strings.Contains(text.String(), c.warning) || strings.Contains(text.String()+string(cfg.Effective), "hunter") {
			t.Errorf("tracing: %s with %q: want the warning %q and no secret revealed, got:\n%s\n%s", c.setting, c.env, c.warning, &text, cfg.Effective)
		}
	}
}

func TestTracingFlagUsesOTelVariables(t *testing.T) {
	f := Flags{Nodes: []string{"a:1"}, Tracing: "on"}
	w := testSystem(t)
	w.env = nil
	if cfg, found := fromFlags(f, withOTel(w, "OTLP_ENDPOINT=http://c")); cfg == nil || cfg.Tracing.Endpoint != "http://c/v1/traces" {
		t.Errorf("--tracing on did not take the endpoint http://c/v1/traces from the environment; diagnostics: %+v", found)
	}
	if cfg, found := fromFlags(f, withOTel(w, "OTLP_ENDPOINT=c:4318")); cfg != nil || !strings.HasPrefix(found[0].String(), "--tracing: $OTEL_EXPORTER_OTLP_ENDPOINT is not") {
		t.Errorf("--tracing on with an invalid endpoint: diagnostics %+v, want an error that names the flag and the variable", found)
	}
}

func TestUnusedTracingVariable(t *testing.T) {
	for env, want := range map[string]string{"": "", "OTLP_ENDPOINT=http://c": "OTEL_EXPORTER_OTLP_ENDPOINT", "OTLP_ENDPOINT=http://c SDK_DISABLED=true": ""} {
		if got := UnusedTracingVariable(withOTel(system{}, env).otel); got != want {
			t.Errorf("UnusedTracingVariable with %q = %q, want %q", env, got, want)
		}
	}
}
