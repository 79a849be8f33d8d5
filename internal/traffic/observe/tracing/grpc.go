package tracing

import "roost/internal/core"

// grpc adds the attributes of a gRPC call, and returns the name of its status. It does nothing and
// returns "" if there is no status.
func (a *attributes) grpc(status core.GRPCStatus) string {
	if status == 0 {
		return ""
	}
	name := [...]string{"OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
		"PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED", "INTERNAL",
		"UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED"}[status-1]
	a.text("rpc.system.name", "grpc")
	a.text("rpc.status_code", name)
	// OpenTelemetry has deprecated these names, but existing queries use them.
	a.text("rpc.system", "grpc")
	a.text("rpc.response.status_code", name)
	return name
}

// isServerError reports whether OpenTelemetry's conventions count a gRPC status as an error in a
// server span. In a client span, every status but OK is an error.
func isServerError(name string) bool {
	switch name {
	case "UNKNOWN", "DEADLINE_EXCEEDED", "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS":
		return true
	}
	return false
}
