package e2e

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestKubernetesManifestsAreConsistent(t *testing.T) {
	t.Parallel()
	all := readManifests(t)
	set := all["StatefulSet"][0].Spec
	pod := set.Template.Spec
	roost := set.Template.Spec.Containers[0]
	if live, ready := roost.Liveness.Get.Path, roost.Readiness.Get.Path; live != "/healthz" || ready != "/readyz" {
		t.Errorf("the liveness and readiness probes use %s and %s, want /healthz and /readyz", live, ready)
	}
	grace := 5 * time.Second
	for _, arg := range roost.Args {
		if name, value, _ := strings.Cut(arg, "="); name == "--drain" || name == "--drain-delay" {
			d, _ := time.ParseDuration(value)
			grace += d
		}
	}
	if got := time.Duration(pod.Grace) * time.Second; got != grace {
		t.Errorf("terminationGracePeriodSeconds = %v, want %v", got, grace)
	}
	ports := []string{roost.Liveness.Get.Port, roost.Readiness.Get.Port}
	headless := false
	for _, s := range all["Service"] {
		if !maps.Equal(s.Spec.Selector, set.Template.Metadata.Labels) {
			t.Errorf("the service %s does not select the pods", s.Metadata.Name)
		}
		for _, p := range s.Spec.Ports {
			ports = append(ports, p.Target)
		}
		headless = headless || (s.Metadata.Name == set.ServiceName && s.Spec.ClusterIP == "None" && s.Spec.NotReady)
	}
	if !headless || !strings.Contains(all["ConfigMap"][0].Data["roost.yaml"], "join: [ "+set.ServiceName+" ]") {
		t.Errorf("gossip must join through %s, and that must be a headless Service that publishes pods before they are ready", set.ServiceName)
	}
	for _, name := range ports {
		if !slices.Contains(roost.Ports, containerPort{name}) {
			t.Errorf("a probe or Service refers to port %q, which the container does not declare", name)
		}
	}
}
