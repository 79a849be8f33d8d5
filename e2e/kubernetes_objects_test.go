package e2e

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// manifest has the fields of Kubernetes objects that the tests read.
type manifest struct {
	text       string
	APIVersion string `yaml:"apiVersion"`
	Kind       string
	Metadata   struct{ Name string }
	Data       map[string]string
	Spec       struct {
		// Of a Service:
		ClusterIP string `yaml:"clusterIP"`
		NotReady  bool   `yaml:"publishNotReadyAddresses"`
		Selector  map[string]any
		Ports     []struct {
			Target string `yaml:"targetPort"`
		}

		// Of a StatefulSet:
		ServiceName string `yaml:"serviceName"`
		Template    struct {
			Metadata struct{ Labels map[string]any }
			Spec     struct {
				Grace      int `yaml:"terminationGracePeriodSeconds"`
				Containers []struct {
					Args      []string
					Ports     []containerPort
					Liveness  podProbe `yaml:"livenessProbe"`
					Readiness podProbe `yaml:"readinessProbe"`
				}
			}
		}
	}
}

type containerPort struct{ Name string }

type podProbe struct {
	Get struct{ Path, Port string } `yaml:"httpGet"`
}

// readManifests returns the objects of the manifests for Kubernetes, by kind.
func readManifests(t *testing.T) map[string][]manifest {
	t.Helper()
	all := map[string][]manifest{}
	for document := range strings.SplitSeq(readText(t, "../packaging/kubernetes/roost.yaml"), "\n---\n") {
		m := manifest{text: document}
		if err := yaml.Unmarshal([]byte(document), &m); err != nil {
			t.Fatal(err)
		}
		all[m.Kind] = append(all[m.Kind], m)
	}
	return all
}
