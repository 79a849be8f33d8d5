package config

// Code names a kind of diagnostic for programs. Codes are stable: none is given a second meaning.
type Code string

const (
	CodeSyntax       Code = "syntax"        // the text is not valid YAML
	CodeEncoding     Code = "encoding"      // the text is not UTF-8, or has control characters, or characters that only look like a space or a quote
	CodeTooLarge     Code = "too_large"     // the text is too large, as it is or with its aliases expanded
	CodeTooMany      Code = "too_many"      // there are more of something than can be used, or more errors than are shown
	CodeYAML         Code = "yaml_feature"  // a feature of YAML that is not supported: several documents, tags, merge keys
	CodeUnknown      Code = "unknown"       // a setting or a word that does not exist
	CodeDuplicate    Code = "duplicate"     // a name, node or address occurs twice
	CodeMissing      Code = "missing"       // something required is missing
	CodeKind         Code = "kind"          // the wrong kind of value, such as a list instead of a text
	CodeValue        Code = "value"         // not a valid duration, number, name, address ...
	CodeRange        Code = "range"         // a value is too small or too large
	CodeEnvironment  Code = "environment"   // ${NAME} is malformed, or the variable is not set
	CodePattern      Code = "pattern"       // a pattern for a path or host is not valid
	CodeKey          Code = "key"           // the text of a key is not valid
	CodeCapture      Code = "capture"       // a key names a capture that its route's path does not have
	CodeListener     Code = "listener"      // a route names a listener that does not exist
	CodePool         Code = "pool"          // a route names a pool that does not exist
	CodeService      Code = "service"       // a listener names a service that does not exist
	CodeNode         Code = "node"          // a pin names a node that its pool does not have
	CodeNodePort     Code = "node_port"     // a route or a health check names a port that a node does not have, or none where there are several
	CodePort         Code = "port_used"     // two listeners use the same address; those for admin and gossip count, too
	CodeForbidden    Code = "forbidden"     // an address, method or protocol that Roost does not allow there
	CodeFile         Code = "file"          // a file, such as a certificate or key, cannot be read or used
	CodeConflict     Code = "conflict"      // two settings exclude each other
	CodeEmptyPool    Code = "empty_pool"    // warning: a pool has no nodes
	CodeUnusedPool   Code = "unused_pool"   // warning: no route leads to a pool
	CodeIdleService  Code = "idle_service"  // warning: no listener leads to a service
	CodeUnusedTLS    Code = "unused_tls"    // warning: no listener uses these certificates
	CodeIdleListener Code = "idle_listener" // warning: no route takes the requests of a listener
	CodeUnreachable  Code = "unreachable"   // warning: earlier routes take everything that a route matches
	CodeCertificate  Code = "certificate"   // warning: a certificate has expired or is not valid yet, or its OCSP response cannot be used
)
