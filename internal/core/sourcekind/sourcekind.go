// Package sourcekind lists the kinds of node source that a pool can name, such as dns: and consul:.
//
// To add a kind, add a row to the table, its syntax to package config and its client to package
// discover. Tests in both packages fail for a row that they do not handle.
package sourcekind

import (
	"iter"
	"slices"
	"strings"
)

// Kind describes one kind of node source. Callers must not modify its slices.
type Kind struct {
	Scheme  string // the text before the first colon, as in core.NodeSource
	Example string // a valid source, shown in error messages

	// Synonyms are other names for the same system. They are rejected with a suggestion to use
	// Scheme.
	Synonyms []string
	// QueryKeys are the parameters allowed after a question mark. If there are none, a question
	// mark is part of the name.
	QueryKeys []string
	// Registry is true for service registries and false for DNS. If both list a node, the registry
	// takes precedence.
	Registry bool
	// Central is true for registries that list the nodes of all machines.
	Central bool
	// ReusesAddresses is true if a node's address soon passes to an unrelated one.
	ReusesAddresses bool
	// RunsNodes is true if the nodes may restart together with the source, and return with each other's addresses.
	RunsNodes bool
}

// kinds is read-only. Error messages list the schemes in this order.
var kinds = [...]Kind{
	{Scheme: "dns", Example: "dns:api.internal:8080", QueryKeys: []string{"server"}},
	{Scheme: "srv", Example: "srv:_http._tcp.api.internal", QueryKeys: []string{"server"}},
	{Scheme: "docker", Example: "docker:app=api", Synonyms: []string{"podman"}, Registry: true, RunsNodes: true},
	{Scheme: "consul", Example: "consul:api", QueryKeys: []string{"dc", "tag", "ns", "partition"}, Registry: true, Central: true},
	{Scheme: "kubernetes", Example: "kubernetes:default/api:http", Synonyms: []string{"k8s", "kube"}, Registry: true, Central: true, ReusesAddresses: true},
}

// All returns every kind.
func All() iter.Seq[Kind] { return slices.Values(kinds[:]) }

// IsCentral reports whether a source, such as consul:api, is of a central kind.
func IsCentral(source string) bool {
	scheme, _, _ := strings.Cut(source, ":")
	k, _ := Lookup(scheme)
	return k.Central
}

// ReusesAddresses reports whether a source, such as kubernetes:api, is of a kind that reuses addresses.
func ReusesAddresses(source string) bool {
	scheme, _, _ := strings.Cut(source, ":")
	k, _ := Lookup(scheme)
	return k.ReusesAddresses
}

// Lookup returns the kind with exactly this scheme.
func Lookup(scheme string) (Kind, bool) {
	for _, k := range kinds[:] {
		if k.Scheme == scheme {
			return k, true
		}
	}
	return Kind{}, false
}
