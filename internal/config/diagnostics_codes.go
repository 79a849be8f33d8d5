package config

// Code names a kind of diagnostic for programs. Codes are stable: none is given a second meaning.
type Code string

const (
	CodeSyntax        Code = "syntax"         // the file is not valid YAML
	CodeEncoding      Code = "encoding"       // the file is not UTF-8, or has control characters or look-alike spaces or quotes
	CodeTooLarge      Code = "too_large"      // the file is too large, before or after its aliases are expanded
	CodeTooMany       Code = "too_many"       // a list has too many entries, or there are more errors than are shown
	CodeYAML          Code = "yaml_feature"   // an unsupported YAML feature: several documents, tags or merge keys
	CodeUnknown       Code = "unknown"        // an unknown setting or keyword
	CodeDuplicate     Code = "duplicate"      // a name, node or address occurs twice
	CodeMissing       Code = "missing"        // a required setting or value is missing
	CodeKind          Code = "kind"           // the wrong type of value, such as a list instead of a string
	CodeValue         Code = "value"          // an invalid value, such as a duration, number, name or address
	CodeRange         Code = "range"          // a value is too small or too large
	CodeEnvironment   Code = "environment"    // ${NAME} is malformed or the variable is not set or empty, or an OTEL_ variable cannot be used
	CodePattern       Code = "pattern"        // a pattern for a path or host is not valid
	CodeKey           Code = "key"            // a route's key expression is not valid
	CodeCapture       Code = "capture"        // a key, header or target names a capture that its route's path does not have
	CodeListener      Code = "listener"       // a route names a listener that does not exist
	CodePool          Code = "pool"           // a route names a pool that does not exist
	CodeService       Code = "service"        // a listener names a service that does not exist
	CodeNode          Code = "node"           // a pin names a node that its pool does not have
	CodeNodePort      Code = "node_port"      // a route or health check names a port that a node lacks, or names no port although the node has several
	CodePort          Code = "port_used"      // two listeners use the same address, including the admin and gossip listeners
	CodeForbidden     Code = "forbidden"      // an address, method or protocol is not allowed in this setting
	CodeFile          Code = "file"           // a file, such as a certificate or key, cannot be read or used
	CodeConflict      Code = "conflict"       // two settings conflict; a warning if one of them merely has no effect
	CodeLoop          Code = "loop"           // a node is one of the balancer's own listeners, and requests would return to it; a warning if there are other nodes
	CodeKeeps         Code = "keeps"          // a pool lacks keeps, or a key or setting does not suit what it keeps
	CodeOpenRoute     Code = "open_route"     // warning: a route sends the requests of any client to all nodes
	CodeBypass        Code = "bypass"         // clients can avoid a restriction, for example with another host, or through an earlier route or a rewrite
	CodeEmptyPool     Code = "empty_pool"     // warning: a pool has no nodes, or only drained ones
	CodeUnusedPool    Code = "unused_pool"    // warning: no route uses a pool
	CodeIdleService   Code = "idle_service"   // warning: no listener or pool uses a service
	CodeUnusedTLS     Code = "unused_tls"     // warning: no listener uses these certificates
	CodeIdleListener  Code = "idle_listener"  // warning: no route applies to a listener
	CodeUnreachable   Code = "unreachable"    // warning: earlier routes match all of a route's requests
	CodeExposedSecret Code = "exposed_secret" // warning: every user can read or change a file with a private key, token or other secret, or passwords are sent without TLS
	CodeCertificate   Code = "certificate"    // warning: a certificate has expired or is not valid yet, or its OCSP response cannot be used
)
