package e2e

import (
	"regexp"
	"strings"
	"testing"
)

const devicesPage = "../docs/uses/devices.md"

// clusteredRecipe returns the manual's configuration for clustered brokers that has the named listener. It replaces only the
// listener's address and the nodes.
func clusteredRecipe(t testing.TB, listener, address string, nodes []string) string {
	t.Helper()
	_, section, _ := strings.Cut(readText(t, devicesPage), "## Clustered brokers\n")
	recipe := regexp.MustCompile("listeners:\n  " + listener + ":[^`]*").FindString(section)
	if recipe == "" {
		t.Fatalf("the manual has no recipe for clustered brokers with the listener %q", listener)
	}
	return withAddresses(recipe, address, nodes)
}

// independentRecipe returns the first configuration in the manual's page on devices. It replaces only the listener's address and the
// nodes.
func independentRecipe(t testing.TB, address string, nodes []string) string {
	t.Helper()
	block := yamlBlock.FindStringSubmatch(readText(t, devicesPage))
	if block == nil {
		t.Fatalf("%s has no configuration", devicesPage)
	}
	return withAddresses(block[1], address, nodes)
}

func withAddresses(recipe, address string, nodes []string) string {
	recipe = regexp.MustCompile(`address: "[^"]*"`).ReplaceAllString(recipe, `address: "`+address+`"`)
	return regexp.MustCompile(`nodes: \[.*\]`).ReplaceAllString(recipe, `nodes: [ "`+strings.Join(nodes, `", "`)+`" ]`)
}
