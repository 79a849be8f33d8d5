// Package route finds a request's route, extracts its key, and builds its new target and header
// fields. Routes are compiled once from the operator's configuration into data that is interpreted for each request.
//
// The packages below this one also deal with keys. Package lookup asks a service for the key of a value, and keyhint
// finds the name that an operator has probably meant when requests have no key.
//
// The same route and request yield the same key on every balancer and at any time, except for the
// time claims in a JWT. Matching and key extraction take no locks and retain no memory. They
// allocate only in five bounded cases: normalizing a path, looking up a path that resembles dozens of
// patterns, comparing many inputs of one request, returning a regular expression's result, and
// verifying the signature of a new JWT.
//
// Paths are matched and used as keys in a normal form of the raw target. Percent-encoded unreserved
// octets (RFC 3986, 2.3) are decoded, the hex digits of all other escapes become upper case, and a
// stray percent sign becomes %25. Nothing else changes: case and trailing slashes matter, empty
// segments are kept, and /a%2Fb never becomes /a/b, because nodes distinguish the two.
//
// Dot segments are neither resolved nor matched. A path that some node could read as containing "."
// or ".." matches only routes without a path pattern. If dot segments were treated as text,
// /public/../admin would match /public/{file...} while the node served /admin. If they were
// resolved, a node that does not resolve them would see a different path from the one that was
// matched. Well-behaved clients resolve them before sending (RFC 3986, 5.2.4), so nothing is lost.
//
// A node may serve the same page under paths that differ here, such as //admin and /ADMIN. A route
// that refuses a client therefore also matches every path that a node could take for one of its
// own; see access.go.
package route
