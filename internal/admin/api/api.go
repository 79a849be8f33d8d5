// Package api defines the wire types of the admin API, version 1. Package admin serves them,
// package client requests them, and the command line prints them.
//
// Field names and meanings do not change within a version, but fields may be added. The API also
// sends core.Status and the types it contains, which are defined in package core.
package api

import (
	"encoding/json"
	"strconv"
	"time"

	"roost/internal/core"
)

// Node is a node to be added.
type Node struct {
	Address string  `json:"address" minLength:"1" example:"10.0.0.1:8080" doc:"host:port, [v6]:port or unix:/path; the host alone if the node or its pool has named ports"`
	Name    string  `json:"name,omitempty" doc:"identity of the node for key placement; defaults to its address"`
	Weight  float64 `json:"weight,omitempty" minimum:"0.001" maximum:"1000" doc:"share of keys and load relative to other nodes; defaults to 1"`
	Zone    string  `json:"zone,omitempty" doc:"zone in which the node runs"`

	Ports  map[string]uint16 `json:"ports,omitempty" doc:"additional ports (1 to 65535) on the node's host, by the names that routes and health checks use; at most 16"`
	Public string            `json:"public,omitempty" example:"b1.example.com" doc:"host to which clients are redirected; defaults to the host of the address"`
}

// PoolNode is an entry in the list of the nodes of all pools.
type PoolNode struct {
	Pool core.PoolID `json:"pool"`
	core.NodeStatus
	Tenants int `json:"tenants,omitempty" doc:"the tenants that the pool's tenants file gives to this node"`
}

// PoolMoves describes the placement of a pool's device groups.
type PoolMoves struct {
	Pool core.PoolID `json:"pool"`
	core.MovesStatus
}

// Weight sets a node's weight.
type Weight struct {
	Weight *float64 `json:"weight" minimum:"0.001" maximum:"1000" example:"0.5" doc:"null restores the configured weight"`
}

// Hold drains a node or takes it down.
type Hold struct {
	Deadline string `json:"deadline,omitempty" example:"10m" doc:"how long existing connections may stay open, such as 10m; no limit if omitted"`
	Force    bool   `json:"force,omitempty" doc:"allow the change even for the pool's last available node, for one that serves tenants, or the drain of an independent broker"`
}

// Pin overrides a key's placement with either a list of nodes or a number of homes.
type Pin struct {
	Key   string        `json:"key" minLength:"1" example:"acme/billing"`
	Nodes []core.NodeID `json:"nodes,omitempty" doc:"the key's homes, in order of preference"`
	Homes uint8         `json:"homes,omitempty" minimum:"1" maximum:"255" doc:"instead of nodes: the number of homes, which Roost chooses"`
	By    string        `json:"by,omitempty" doc:"origin of the pin: file or api"`

	ListedNodes []core.NodeID `json:"listed_nodes,omitempty" doc:"the homes that the configuration pins the key to, if this pin overrides them"`
	ListedHomes uint8         `json:"listed_homes,omitempty" doc:"the number of homes that the configuration gives the key, if this pin overrides it"`
}

// Homes sets how many homes a key of a pool has.
type Homes struct {
	Homes *uint8 `json:"homes" minimum:"1" maximum:"255" example:"3" doc:"null restores the configured number"`
}

// Changed is the response to a change.
type Changed struct {
	Revision uint64      `json:"revision" doc:"number of changes made through the API"`
	Pool     core.PoolID `json:"pool"`
	Epoch    string      `json:"epoch" doc:"version of the pool's table that contains the change"`
	Preview  *Preview    `json:"preview,omitempty" doc:"result of a dry run: nothing was changed, and the other fields show the current state"`
	Warning  string      `json:"warning,omitempty" doc:"why the change probably lacks the intended effect, such as a pin that no request can match"`
}

// Preview describes the effect of a change without applying it.
type Preview = core.Preview

// MaxBody is the maximum size of a request body. It is several times the size of an explain request
// with a long (16 KiB) head.
const MaxBody = 64 << 10

// Key describes the current placement of a key.
type Key struct {
	Pool       core.PoolID   `json:"pool"`
	Keeps      string        `json:"keeps,omitempty" enum:"cache,sessions,conversations,rooms,data" doc:"what the nodes of the pool keep for a key"`
	Key        string        `json:"key"`
	Hash       string        `json:"hash"`
	Slot       uint32        `json:"slot"`
	Exception  string        `json:"exception,omitempty" doc:"why the key does not use its slot's homes: pin or moved"`
	Listing    string        `json:"listing,omitempty" enum:"listed,held,unlisted" doc:"the key's state in the tenants file, if the pool has one"`
	Placed     string        `json:"placed,omitempty" doc:"what gives the key its first home, in words that follow 'placed'" example:"by its slot, 12"`
	Homes      []core.NodeID `json:"homes" doc:"the key's homes in order of preference, without nodes that the balancers agree are unhealthy"`
	Next       []core.NodeID `json:"next" doc:"the nodes that take over when the homes are full or unhealthy"`
	Epoch      string        `json:"epoch"`
	Spread     Spread        `json:"spread,omitzero"`
	Limited    bool          `json:"limited,omitempty" doc:"the pool has max_nodes, so the key uses only its homes, and next only stands in for a home that is out of service"`
	Warning    string        `json:"warning,omitempty" doc:"why no request can have this key"`
	Remembered *Remembered   `json:"remembered,omitempty" doc:"only in a pool with remember or sessions; a remembered node that takes requests is also the first of homes"`
}

// Keys lists the keys of a request for FirstHomes.
type Keys struct {
	Keys []string `json:"keys" doc:"as many as fit into a body of 64 KiB"`
}

// FirstHomes holds the first home of each of several keys.
type FirstHomes struct {
	Nodes []core.NodeID `json:"nodes" doc:"in the order of the keys; empty for a key that has no home"`
}

// TenantHold is the state of a tenant's hold in the whole cluster.
type TenantHold struct {
	Tenant    string   `json:"tenant"`
	Held      bool     `json:"held" doc:"every balancer holds the tenant and has nothing of it open, so its data may be copied"`
	Balancers int      `json:"balancers" doc:"the number of balancers that were asked"`
	Obstacles []string `json:"obstacles" doc:"why some balancers may still reach the data"`

	Node       core.NodeID `json:"node" doc:"the node that has the tenant's data, also during a hold; empty if it is unlisted or removed"`
	HasHold    bool        `json:"has_hold" doc:"the tenant's last line on this balancer is a hold"`
	Hold       string      `json:"hold,omitempty" doc:"the name of that hold, which the line that ends it must repeat"`
	Column     string      `json:"column" doc:"the first column of the tenant's lines, with quotes and escapes"`
	OnlyPinned bool        `json:"only_pinned,omitempty" doc:"the tenant has no line, and would be refused without its pin"`
	Doubts     []string    `json:"doubts" doc:"why some balancers may not agree on the node and the hold"`
}

// Spread is the number of homes that a key uses at this balancer now.
type Spread struct {
	Homes    int    `json:"homes"`
	Hot      bool   `json:"hot,omitempty" doc:"requests go to the least loaded of these homes, instead of the first one below its limit"`
	HeldBack bool   `json:"held_back,omitempty" doc:"the key would use more nodes, but the pool has max_nodes"`
	Reason   string `json:"reason" enum:"light,in_flight,recent_load,pin,owner,off,max_nodes"`
	Text     string `json:"text" doc:"the reason in words" example:"the key has many requests in flight"`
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
	Pool   core.PoolID     `json:"pool"`
	Epoch  string          `json:"epoch"`
	Digest string          `json:"digest"`
	Slots  int             `json:"slots"`
	Homes  int             `json:"homes"`
	Shares []Share         `json:"shares"`
	Pins   []Pin           `json:"pins"`
	Rows   [][]core.NodeID `json:"rows,omitempty" doc:"the homes of each slot, if requested"`
}

// Share describes one node's part of a table.
type Share struct {
	Node   core.NodeID `json:"node"`
	Weight float64     `json:"weight"`
	Slots  int         `json:"slots" doc:"number of slots that have this node as their first home"`
	Closed bool        `json:"closed,omitempty" doc:"the node is draining or down"`
}

// Config is the configuration in use.
type Config struct {
	Digest string            `json:"digest"`
	Files  []string          `json:"files" doc:"the files that the configuration was read from"`
	YAML   string            `json:"yaml" doc:"the complete configuration, with defaults filled in and secrets omitted"`
	Reload core.ReloadStatus `json:"reload" doc:"result of the last reload"`
}

// Variables holds the environment variables that the configuration uses.
type Variables struct {
	Values map[string]string `json:"values" doc:"by name; they may be secrets"`
}

// Reload is the result of a reload or of its dry run.
type Reload struct {
	OK       bool           `json:"ok"`
	Digest   string         `json:"digest" doc:"checksum of the configuration in use afterwards"`
	Changes  []string       `json:"changes" doc:"the changes that were or would be made, one line each"`
	Errors   []core.Mistake `json:"errors,omitempty" doc:"the errors that prevented the reload"`
	Warnings []core.Mistake `json:"warnings,omitempty"`
	Note     string         `json:"note,omitempty" doc:"set if the balancer has no configuration file, because it was started with flags"`

	Automatic *AutomaticReload `json:"automatic,omitempty" doc:"the previous successful reload, if a changed file triggered it"`
	Deploys   []core.ServiceID `json:"deploys,omitzero" required:"false" doc:"the local services that have got a new version since the previous reload through the API"`
}

// AutomaticReload describes a reload that a changed file triggered.
type AutomaticReload struct {
	At      time.Time `json:"at"`
	Changes []string  `json:"changes" doc:"the changes that were made, one line each"`
}

// Upgrade is the result of an upgrade.
type Upgrade struct {
	Version string `json:"version" doc:"version of the process that is now serving"`
	PID     int    `json:"pid"`
	Left    int64  `json:"left" doc:"connections that the previous process continues to serve until they close"`
}

// Stop describes a balancer that has begun to shut down.
type Stop struct {
	PID         int       `json:"pid"`
	Started     time.Time `json:"started" doc:"start time of the process, as in its status"`
	Connections int64     `json:"connections" doc:"client connections that are still open, including those of older processes"`
	Older       int       `json:"older" doc:"processes from before an upgrade that are stopped too"`
	Systemd     bool      `json:"systemd" doc:"whether systemd runs the balancer, and so may start it again"`
}

// Join lists addresses at which to look for other balancers.
type Join struct {
	Addresses []string `json:"addresses" minItems:"1" maxItems:"64" example:"lb2.internal:7946" doc:"gossip addresses (host:port) of members; one address per cluster is enough"`
}

// Joined is the response to a Join.
type Joined struct {
	Members int    `json:"members" doc:"number of addresses at which a member of this cluster was found"`
	Missed  string `json:"missed,omitempty" doc:"why no member was found at the other addresses"`
}

// Keyring lists the keys that gossip is encrypted with, by fingerprint. The keys themselves are
// never shown.
type Keyring struct {
	Members int             `json:"members" doc:"number of reachable members, including this balancer"`
	Keys    []GossipKey     `json:"keys" doc:"the gossip keys, starting with the key that this balancer encrypts with"`
	Missed  []core.MemberID `json:"missed,omitempty" doc:"members that did not respond or did not apply the change"`

	Unreachable []core.MemberID `json:"unreachable,omitempty" doc:"members that are down or cut off; they are not counted, and miss a change"`
	Warnings    []string        `json:"warnings,omitempty" doc:"the consequences for each unreachable member, and a failure to store the keys"`
}

// GossipKey is a key of a Keyring.
type GossipKey struct {
	Fingerprint string `json:"fingerprint"`
	Members     int    `json:"members" doc:"number of members that have the key"`
	Using       int    `json:"using" doc:"number of members that encrypt with the key"`
}

// KeyChange changes the keyring of all members. Exactly one field must be set. To rotate a key, add
// the new key, use it, and then remove the old key.
type KeyChange struct {
	Add    string `json:"add,omitempty" doc:"a key, as 'roost keygen' prints it: 32 bytes in base64"`
	Use    string `json:"use,omitempty" doc:"fingerprint of the key to encrypt with from now on; all members must already have it"`
	Remove string `json:"remove,omitempty" doc:"fingerprint of the key to remove"`
}

// Mended is the result of repairing edits that peers reject because they were made while a clock
// was far ahead.
type Mended struct {
	Merges   bool      `json:"merges" doc:"whether this balancer merges changes with others; a balancer that runs alone or uses a shared store has nothing to repair"`
	Changes  []string  `json:"changes" doc:"the repaired changes, one line each; they override earlier changes made on other balancers"`
	Revision uint64    `json:"revision" doc:"number of changes made through the API"`
	Clock    time.Time `json:"clock" doc:"current time on the balancer's machine, used to detect timestamps in the future"`
}

// Request is a request to be explained.
type Request struct {
	Method   string   `json:"method,omitempty"`
	URL      string   `json:"url" minLength:"1" example:"http://app.example.com/r/app/hello" doc:"http://host/path?query, or only /path"`
	Fields   []string `json:"fields,omitempty" doc:"header fields, each as 'Name: value'"`
	Client   string   `json:"client,omitempty" doc:"the address that the request comes from, which may be a trusted proxy's"`
	Listener string   `json:"listener,omitempty" doc:"name of the listener; defaults to the one on the port of url, or else the first"`
	Given    []string `json:"given,omitempty" doc:"parts of the key that a URL cannot express, each as 'SOURCE=value'"`
	Body     *Body    `json:"body,omitempty" doc:"the result of searching the request's body for body_members; omitted for a request without a body"`
}

// Body holds the parts of a request body that select a route.
type Body struct {
	Members []BodyMember `json:"members,omitempty" doc:"members that are not listed are absent"`
	Fault   string       `json:"fault,omitempty" enum:"invalid,ambiguous,too_complex,too_large" doc:"why the body cannot select a route"`
}

// BodyMember is the value at a path in a JSON body.
type BodyMember struct {
	Path string `json:"path" example:"model"`
	Kind string `json:"kind" enum:"absent,false,text,other" doc:"absent includes null; text is a string, a number or true; other is an object, an array or a long text"`
	Text string `json:"text,omitempty" doc:"the value, for the kinds false and text"`
}

// Explanation describes how a request would be routed, and why.
type Explanation struct {
	Listener   string        `json:"listener"`
	Route      string        `json:"route"`
	Pool       core.PoolID   `json:"pool"`
	Keeps      string        `json:"keeps,omitempty" enum:"cache,sessions,conversations,rooms,data" doc:"what the nodes of the pool keep for a key"`
	Key        string        `json:"key"`
	HasKey     bool          `json:"has_key"`
	KeyProgram string        `json:"key_program,omitempty" doc:"which of the route's key definitions produced the key"`
	Unverified bool          `json:"unverified,omitempty" doc:"the key is a JWT claim whose signature was not verified"`
	Slot       uint32        `json:"slot"`
	Slots      int           `json:"slots"`
	Exception  string        `json:"exception,omitempty"`
	Listing    string        `json:"listing,omitempty" enum:"listed,held,unlisted" doc:"the key's state in the tenants file, if the pool has one"`
	Epoch      string        `json:"epoch"`
	Digest     string        `json:"digest"`
	Live       bool          `json:"live" doc:"load and health come from a running balancer"`
	Homes      int           `json:"homes"`
	Spread     *Spread       `json:"spread,omitempty" doc:"omitted for a request without a key"`
	Remembered *Remembered   `json:"remembered,omitempty" doc:"only for a key in a pool with remember or sessions"`
	Candidates []Candidate   `json:"candidates"`
	Choice     core.NodeID   `json:"choice,omitempty"`
	SentTo     []core.NodeID `json:"sent_to,omitempty" doc:"instead of choice, the nodes that get a request of a route with send_to: all"`
	Via        core.MemberID `json:"via,omitempty" doc:"the balancer that relays to the chosen node; omitted if the node is reached directly"`
	Why        string        `json:"why"`
	Notes      []string      `json:"notes,omitempty"`

	Client           string         `json:"client,omitempty" doc:"the client's address, after applying the listener's trusted proxies"`
	BeforeRedirect   bool           `json:"before_redirect,omitempty" doc:"the route names the listener, and so comes before its redirect to HTTPS"`
	Resembles        bool           `json:"resembles,omitempty" doc:"the path does not match the route, but a node could read it as one that the route restricts"`
	Allowed          *bool          `json:"allowed,omitempty" doc:"whether the route's allow list admits the client; omitted if the route has none"`
	Rates            []string       `json:"rates,omitempty" doc:"the rate limits of the route and of others that restrict the path, with the client or key that they count the request for; status is 429 if one is exceeded now"`
	Auth             []string       `json:"auth,omitempty" doc:"the authentication of the route and of others that restrict the path; the rest of the explanation assumes that the request passes"`
	Status           uint16         `json:"status,omitempty" doc:"status of the balancer's own response; omitted if a node responds, and for TCP"`
	Location         string         `json:"location,omitempty" doc:"destination of the route's redirect"`
	ContentType      string         `json:"content_type,omitempty" doc:"media type of the route's fixed response"`
	BodyBytes        int            `json:"body_bytes,omitempty" doc:"length of the route's fixed response"`
	KeyDecoded       bool           `json:"key_decoded,omitempty" doc:"the key has the option decode"`
	KeyLowered       bool           `json:"key_lowered,omitempty" doc:"the key has the option lower"`
	BodyMembers      []string       `json:"body_members,omitempty" doc:"paths of the JSON members on which the route depends; omitted if there are none, or body was given"`
	BodyParts        []string       `json:"body_parts,omitempty" doc:"the parts of the route's keys that come from the request body and were not given; omitted if the key does not depend on them"`
	SetCookie        string         `json:"set_cookie,omitempty" doc:"name of the cookie that the response sets; for a new visitor, key and choice are an example"`
	CookieAttributes string         `json:"cookie_attributes,omitempty" doc:"the attributes of that cookie" example:"Path=/; HttpOnly; SameSite=Lax"`
	CookieWithheld   bool           `json:"cookie_withheld,omitempty" doc:"a browser leaves the route's cookie out of this cross-site request, so the response does not set it"`
	Target           string         `json:"target,omitempty" doc:"the path and query that the node gets; omitted if the route has no rewrite"`
	RequestHeaders   []HeaderChange `json:"request_headers,omitempty" doc:"in the order in which the rules apply"`
	ResponseHeaders  []HeaderChange `json:"response_headers,omitempty" doc:"in the order in which the rules apply"`
	Compress         string         `json:"compress,omitempty" doc:"the coding of a response that is worth compressing: zstd, gzip, or identity if the request rules out both; omitted if compression is off"`
}

// HeaderChange is the effect of one header rule on the request of an Explanation, or on its response.
type HeaderChange struct {
	From   string `json:"from" doc:"listener or route"`
	Action string `json:"action" doc:"set, add or remove; skip if a rule that adds a header has no value for this request"`
	Name   string `json:"name"`
	Value  string `json:"value,omitempty"`
	Hidden bool   `json:"hidden,omitempty" doc:"the value is omitted, because the name suggests a credential"`
}

// Candidate is one node of an Explanation. Candidates are listed in the order they would be tried.
type Candidate struct {
	Node       core.NodeID `json:"node"`
	Address    string      `json:"address"`
	Home       bool        `json:"home"`
	Health     string      `json:"health" doc:"checking, healthy, degraded or unhealthy"`
	AdminState string      `json:"admin_state" doc:"up, joining, draining or down"`
	InFlight   int64       `json:"in_flight"`
	Elsewhere  float64     `json:"elsewhere,omitempty" doc:"requests in flight from other balancers over the last few seconds; they count towards the limit"`
	Limit      int64       `json:"limit" doc:"requests in flight above which the next node is tried"`
	Chosen     bool        `json:"chosen"`
}

// Event is a state change, as recorded in the operator log.
type Event struct {
	ID      uint64          `json:"id"`
	Time    time.Time       `json:"time"`
	Level   string          `json:"level"`
	Message string          `json:"message"`
	Attrs   json.RawMessage `json:"attrs" doc:"the log attributes, as an object"`
	Tag     EventTag        `json:"-"`
}

// EventTag determines where the view shows an event. It does not leave the process; see package logtag.
type EventTag struct {
	Kind    EventKind
	Service core.ServiceID
}

// EventKind classifies an event.
type EventKind uint8

const (
	EventOrdinary  EventKind = iota
	EventServing             // the proxy has started
	EventRoutine             // any client or viewer can cause it
	EventRequested           // an operator's edit, or a reload
)

// Problem is an error (RFC 9457).
type Problem struct {
	Type   string         `json:"type,omitempty"`
	Title  string         `json:"title"`
	Status int            `json:"status"`
	Detail string         `json:"detail"`
	Code   string         `json:"code,omitempty" doc:"stable error code for scripts"`
	Errors []core.Mistake `json:"errors,omitempty" doc:"the configuration errors, if any"`
}

// Remembered describes how a pool with remember or sessions places a key.
type Remembered struct {
	State string      `json:"state" enum:"remembered,new,by_table,cookie,moved" doc:"cookie if Roost's own cookie names the node; moved if a session leaves its node"`
	Node  core.NodeID `json:"node,omitempty" doc:"the node of the key's last request, or the node that its cookie names"`
	Text  string      `json:"text" doc:"the state in words"`
}
