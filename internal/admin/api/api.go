// Package api defines the wire types of the admin API, version 1. Package admin serves them,
// package client requests them, and the command line prints them.
//
// Field names and meanings do not change within a version, but fields may be added. The API also
// sends roost.Status and the types it contains, which are defined in package roost.
package api

import (
	"encoding/json"
	"strconv"
	"time"

	"roost"
)

// Node is a node to be added.
type Node struct {
	Address string  `json:"address" minLength:"1" example:"10.0.0.1:8080" doc:"host:port, [v6]:port or unix:/path; the host alone if the node or its pool has named ports"`
	Name    string  `json:"name,omitempty" doc:"what its keys follow; without one it is its address"`
	Weight  float64 `json:"weight,omitempty" minimum:"0.001" maximum:"1000" doc:"its share beside the others; 1 when left out"`
	Zone    string  `json:"zone,omitempty" doc:"where it stands"`

	Ports  map[string]uint16 `json:"ports,omitempty" doc:"more ports on its host, 1 to 65535, by the names that routes and health checks use; at most 16"`
	Public string            `json:"public,omitempty" example:"b1.example.com" doc:"host to which clients are redirected; that of its address when left out"`
}

// PoolNode is an entry in the list of the nodes of all pools.
type PoolNode struct {
	Pool roost.PoolID `json:"pool"`
	roost.NodeStatus
}

// PoolMoves describes the placement of a pool's device groups.
type PoolMoves struct {
	Pool roost.PoolID `json:"pool"`
	roost.MovesStatus
}

// Weight sets a node's weight.
type Weight struct {
	Weight *float64 `json:"weight" minimum:"0.001" maximum:"1000" example:"0.5" doc:"null: back to the configured weight"`
}

// Hold drains a node or takes it down.
type Hold struct {
	Deadline string `json:"deadline,omitempty" example:"10m" doc:"how long open connections may stay, as in 10m; no limit when left out"`
	Force    bool   `json:"force,omitempty" doc:"allow it for the last available node of the pool"`
}

// Pin overrides a key's placement with either a list of nodes or a number of homes.
type Pin struct {
	Key   string         `json:"key" minLength:"1" example:"acme/billing"`
	Nodes []roost.NodeID `json:"nodes,omitempty" doc:"its homes, best first"`
	Homes uint8          `json:"homes,omitempty" minimum:"1" maximum:"255" doc:"instead of nodes: the number of homes, which Roost chooses"`
	By    string         `json:"by,omitempty" doc:"who made it: file or api"`

	ListedNodes []roost.NodeID `json:"listed_nodes,omitempty" doc:"the homes that the configuration gives the key, where this pin stands in their place"`
	ListedHomes uint8          `json:"listed_homes,omitempty" doc:"or how many it gives it"`
}

// Homes sets how many homes a key of a pool has.
type Homes struct {
	Homes *uint8 `json:"homes" minimum:"1" maximum:"255" example:"3" doc:"null: back to the configured number"`
}

// Changed is the response to a change.
type Changed struct {
	Revision uint64       `json:"revision" doc:"counts the changes made through the API"`
	Pool     roost.PoolID `json:"pool"`
	Epoch    string       `json:"epoch" doc:"version of the pool's table that contains the change"`
	Preview  *Preview     `json:"preview,omitempty" doc:"result of a dry run: nothing was changed, and the other fields show the current state"`
}

// Preview describes the effect of a change without applying it.
type Preview = roost.Preview

// Key describes the current placement of a key.
type Key struct {
	Pool      roost.PoolID   `json:"pool"`
	Key       string         `json:"key"`
	Hash      string         `json:"hash"`
	Slot      uint32         `json:"slot"`
	Exception string         `json:"exception,omitempty" doc:"why it stands apart from its slot: pin or moved"`
	Homes     []roost.NodeID `json:"homes" doc:"best first, without nodes that the balancers agree are unhealthy"`
	Next      []roost.NodeID `json:"next" doc:"the nodes that take over when the homes are full or unhealthy"`
	Epoch     string         `json:"epoch"`
	Spread    Spread         `json:"spread,omitzero"`
}

// Spread is the number of homes that a key uses at this balancer now.
type Spread struct {
	Homes  int    `json:"homes"`
	Hot    bool   `json:"hot,omitempty" doc:"requests go to the least loaded of these homes, instead of the first one with room"`
	Reason string `json:"reason" enum:"light,in_flight,recent_load,pin,owner,off"`
	Text   string `json:"text" doc:"the reason in words" example:"the key has many requests in flight"`
}

// String returns the number of homes and the reason in human-readable form.
func (s Spread) String() string {
	if s.Homes == 1 {
		return "1 home, because " + s.Text
	}
	return strconv.Itoa(s.Homes) + " homes, because " + s.Text
}

// Table summarizes a pool's table, and optionally includes all of its rows.
type Table struct {
	Pool   roost.PoolID     `json:"pool"`
	Epoch  string           `json:"epoch"`
	Digest string           `json:"digest"`
	Slots  int              `json:"slots"`
	Homes  int              `json:"homes"`
	Shares []Share          `json:"shares"`
	Pins   []Pin            `json:"pins"`
	Rows   [][]roost.NodeID `json:"rows,omitempty" doc:"homes by slot, when asked for"`
}

// Share describes one node's part of a table.
type Share struct {
	Node   roost.NodeID `json:"node"`
	Weight float64      `json:"weight"`
	Slots  int          `json:"slots" doc:"whose first home it is"`
	Closed bool         `json:"closed,omitempty" doc:"draining or down"`
}

// Config is the configuration in use.
type Config struct {
	Digest string             `json:"digest"`
	Files  []string           `json:"files" doc:"that it was read from"`
	YAML   string             `json:"yaml" doc:"the whole of it, defaults filled in, secrets left out"`
	Reload roost.ReloadStatus `json:"reload" doc:"the last one"`
}

// Reload is the result of a reload or of its dry run.
type Reload struct {
	OK       bool            `json:"ok"`
	Digest   string          `json:"digest" doc:"checksum of the configuration in use afterwards"`
	Changes  []string        `json:"changes" doc:"what it changed, or would change, a line each"`
	Errors   []roost.Mistake `json:"errors,omitempty" doc:"why nothing changed"`
	Warnings []roost.Mistake `json:"warnings,omitempty"`
}

// Upgrade is the result of an upgrade.
type Upgrade struct {
	Version string `json:"version" doc:"of the process that serves now"`
	PID     int    `json:"pid"`
	Left    int64  `json:"left" doc:"connections that the process before still serves until they end"`
}

// Join lists addresses at which to look for other balancers.
type Join struct {
	Addresses []string `json:"addresses" minItems:"1" maxItems:"64" example:"lb2.internal:7946" doc:"each host:port of a member's gossip; of one cluster one suffices"`
}

// Joined is the response to a Join.
type Joined struct {
	Members int    `json:"members" doc:"how many of the addresses had a member of this cluster"`
	Missed  string `json:"missed,omitempty" doc:"why the others had none"`
}

// Keyring lists the keys that gossip is encrypted with, by fingerprint. The keys themselves are
// never shown.
type Keyring struct {
	Members int              `json:"members" doc:"that are heard, this balancer included"`
	Keys    []GossipKey      `json:"keys" doc:"the one that this balancer encrypts with first"`
	Missed  []roost.MemberID `json:"missed,omitempty" doc:"who did not answer, or did not take the change"`
}

// GossipKey is a key of a Keyring.
type GossipKey struct {
	Fingerprint string `json:"fingerprint"`
	Members     int    `json:"members" doc:"how many have it"`
	Using       int    `json:"using" doc:"how many encrypt with it"`
}

// KeyChange changes the keyring of all members. Exactly one field must be set. To rotate a key, add
// the new key, use it, and then remove the old key.
type KeyChange struct {
	Add    string `json:"add,omitempty" doc:"a key, as 'roost keygen' prints it: 32 bytes in base64"`
	Use    string `json:"use,omitempty" doc:"fingerprint of the key to encrypt with from now on; all members have it before"`
	Remove string `json:"remove,omitempty" doc:"fingerprint of the key to remove"`
}

// Mended is the result of repairing edits that peers reject because they were made while a clock
// was far ahead.
type Mended struct {
	Merges   bool      `json:"merges" doc:"whether this balancer merges changes with others; one that is alone, or shares a store with them, has nothing to mend"`
	Changes  []string  `json:"changes" doc:"what was mended, a line each; it wins over what was changed elsewhere until now"`
	Revision uint64    `json:"revision" doc:"counts the changes made through the API"`
	Clock    time.Time `json:"clock" doc:"of the balancer's machine, by which it judges what is ahead"`
}

// Request is a request to be explained.
type Request struct {
	Method   string   `json:"method,omitempty"`
	URL      string   `json:"url" minLength:"1" example:"http://app.example.com/r/app/hello" doc:"http://host/path?query, or only /path"`
	Fields   []string `json:"fields,omitempty" doc:"each 'Name: value'"`
	Client   string   `json:"client,omitempty" doc:"the client's address"`
	Listener string   `json:"listener,omitempty" doc:"name; the first when left out"`
	Given    []string `json:"given,omitempty" doc:"parts of the key that a URL cannot say, each 'SOURCE=value'"`
}

// Explanation describes how a request would be routed, and why.
type Explanation struct {
	Listener   string         `json:"listener"`
	Route      string         `json:"route"`
	Pool       roost.PoolID   `json:"pool"`
	Key        string         `json:"key"`
	HasKey     bool           `json:"has_key"`
	KeyProgram string         `json:"key_program,omitempty" doc:"which of the route's ways gave the key"`
	Unverified bool           `json:"unverified,omitempty" doc:"the key is a JWT claim whose signature nobody checked"`
	Slot       uint32         `json:"slot"`
	Slots      int            `json:"slots"`
	Exception  string         `json:"exception,omitempty"`
	Epoch      string         `json:"epoch"`
	Digest     string         `json:"digest"`
	Live       bool           `json:"live" doc:"load and health come from a running balancer"`
	Homes      int            `json:"homes"`
	Spread     *Spread        `json:"spread,omitempty" doc:"left out for a request without a key"`
	Candidates []Candidate    `json:"candidates"`
	Choice     roost.NodeID   `json:"choice,omitempty"`
	Via        roost.MemberID `json:"via,omitempty" doc:"the balancer through which the choice is reached; left out when it is directly"`
	Why        string         `json:"why"`
	Notes      []string       `json:"notes,omitempty"`
}

// Candidate is one node of an Explanation. Candidates are listed in the order they would be tried.
type Candidate struct {
	Node       roost.NodeID `json:"node"`
	Address    string       `json:"address"`
	Home       bool         `json:"home"`
	Health     string       `json:"health" doc:"checking, healthy, degraded or unhealthy"`
	Verdict    string       `json:"verdict" doc:"the older form of health"`
	AdminState string       `json:"admin_state" doc:"up, joining, draining or down"`
	Duty       string       `json:"duty" doc:"the older name of admin_state"`
	InFlight   int64        `json:"in_flight"`
	Elsewhere  float64      `json:"elsewhere,omitempty" doc:"requests in flight from other balancers, over the last seconds; they count towards the limit"`
	Limit      int64        `json:"limit" doc:"requests in flight above which the next node is tried"`
	Chosen     bool         `json:"chosen"`
}

// Event is a state change, as recorded in the operator log.
type Event struct {
	ID      uint64          `json:"id"`
	Time    time.Time       `json:"time"`
	Level   string          `json:"level"`
	Message string          `json:"message"`
	Attrs   json.RawMessage `json:"attrs" doc:"an object"`
}

// Problem is an error (RFC 9457).
type Problem struct {
	Type   string          `json:"type,omitempty"`
	Title  string          `json:"title"`
	Status int             `json:"status"`
	Detail string          `json:"detail"`
	Code   string          `json:"code,omitempty" doc:"stable, for scripts"`
	Errors []roost.Mistake `json:"errors,omitempty" doc:"when a configuration is at fault"`
}
