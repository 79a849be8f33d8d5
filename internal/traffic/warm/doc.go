// Package warm remembers which nodes have served which keys. From that follow the share of requests that came home, the keys of each
// node, who took whose keys, and the busiest keys.
package warm
