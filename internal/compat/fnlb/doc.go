// Package fnlb implements fnlb's external interface on top of Roost: its flags, its management API
// under /1/lb/ (byte for byte), its dashboard, and the table of nodes that it shares with other
// balancers. Clients and scripts written for fnproject/lb at 1fc19e9 work unchanged. fnlb's
// placement, its health checks that ignore the status, its lack of retries, and its acceptance of an
// empty node are not reproduced.
//
// The management API is unauthenticated and shares the traffic port by default, so any client that
// can call a function can add a node. Set -mgmt-listen to a separate address to prevent that.
//
// The API and the rewriter of endpoint URLs are each a pool whose one node is a unix socket of this process.
// A hook in the engine would need its own limits, logging and upgrades. The price is an extra hop, or two for
// rewritten requests, for which the fn servers see no client address.
package fnlb
