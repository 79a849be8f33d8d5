package main

import (
	"bufio"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// decode reads manifests as strictly as the API server does. The configuration inside is tried in e2e.
func decode(text []byte) (all []runtime.Object, err error) {
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(apps.AddToScheme, core.AddToScheme, policy.AddToScheme, rbac.AddToScheme)
	if err := groups.AddToScheme(scheme); err != nil {
		return nil, err
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for documents := yaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(text))); ; {
		document, err := documents.Read()
		if err == io.EOF {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			return nil, err
		}
		all = append(all, object)
	}
}

func ofKind[T runtime.Object](all []runtime.Object) (found []T) {
	for _, o := range all {
		if t, ok := o.(T); ok {
			found = append(found, t)
		}
	}
	return found
}

func TestTheManifestsDecodeStrictlyAndFitTogether(t *testing.T) {
	r := release{origin: origin{source: "../..", version: "v1.2.3"}, image: "registry.example/roost", out: t.TempDir()}
	if err := r.writeManifests(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(r.out, "roost_1.2.3_kubernetes.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := decode(bytes.Replace(text, []byte("readinessProbe"), []byte("readinessprobe"), 1)); !runtime.IsStrictDecodingError(err) {
		t.Errorf("a misspelt field: %v", err)
	}
	all, err := decode(text)
	if err != nil {
		t.Fatal(err)
	}
	set := ofKind[*apps.StatefulSet](all)[0].Spec
	pod, roost := set.Template.Spec, set.Template.Spec.Containers[0]
	if roost.Image != "registry.example/roost:v1.2.3" {
		t.Errorf("the image is %s", roost.Image)
	}
	if live, ready := roost.LivenessProbe.HTTPGet.Path, roost.ReadinessProbe.HTTPGet.Path; live != "/healthz" || ready != "/readyz" {
		t.Errorf("liveness is %s, and readiness %s", live, ready)
	}
	grace := 5 * time.Second
	for _, arg := range roost.Args {
		if name, value, _ := strings.Cut(arg, "="); name == "--drain" || name == "--drain-delay" {
			d, _ := time.ParseDuration(value)
			grace += d
		}
	}
	if got := time.Duration(*pod.TerminationGracePeriodSeconds) * time.Second; got != grace {
		t.Errorf("pods get %v to end, want %v", got, grace)
	}
	ports := []string{roost.LivenessProbe.HTTPGet.Port.StrVal, roost.ReadinessProbe.HTTPGet.Port.StrVal}
	headless := false
	for _, s := range ofKind[*core.Service](all) {
		if !labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(set.Template.Labels)) {
			t.Errorf("the service %s does not select the pods", s.Name)
		}
		for _, p := range s.Spec.Ports {
			ports = append(ports, p.TargetPort.StrVal)
		}
		headless = headless || s.Name == set.ServiceName && s.Spec.ClusterIP == core.ClusterIPNone && s.Spec.PublishNotReadyAddresses
	}
	if !headless || !strings.Contains(ofKind[*core.ConfigMap](all)[0].Data["roost.yaml"], "join: [ "+set.ServiceName+" ]") {
		t.Error("pods can't find each other before they are ready")
	}
	for _, name := range ports {
		if !slices.ContainsFunc(roost.Ports, func(p core.ContainerPort) bool { return p.Name == name }) {
			t.Errorf("the container has no port %q", name)
		}
	}
}
