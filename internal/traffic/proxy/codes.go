package proxy

import "roost/internal/traffic/protocol/h1"

// Codes returns all reason codes that appear in local replies and in Record.Reason. A test checks
// that the list is complete, so a metric labelled by code has bounded cardinality.
func Codes() []string {
	codes := []string{
		"body_timeout", "body_too_large", "body_too_slow", "clear_text_on_tls", "client_gone", "head_timeout", "https_required", "key_missing",
		"listener_retired", "method_connect", "method_trace", "no_route", "node_forbidden", "node_head_too_large",
		"node_protocol", "node_refused", "node_reset", "node_timeout", "node_tls", "node_unreachable", "node_unresolved",
		"out_of_resources", "owner_unreachable", "peek_timeout", "pool_empty", "pool_full", "possible_standby", "postgres_needs_tls", "proxy_invalid",
		"proxy_untrusted", "relay_unreachable", "service_starting", "service_unavailable", "tls_hello_invalid", "tls_on_clear_text", "too_many_connections", "too_many_cancels",
		"lookup_failed", "rate_limited", "too_many_pieces", "upgrade_refused", "websocket_invalid", "http2_malformed", "too_many_streams",
		"address_forbidden", CodeUnlistedProxy, "path_ambiguous", "path_unsafe", "slash_required", "too_many_requests", "nodes_failed",
		"key_ambiguous", "key_escaped", "value_ambiguous", "layout_changed", "layouts_differ", "tenant_held", "tenant_unknown", "tenants_unreadable",
		"json_ambiguous", "json_encoded", "json_invalid", "json_too_complex",
		"auth_denied", "auth_failed", "auth_timeout", "auth_unavailable", "auth_required", "password_wrong", "passwords_busy", "users_unreadable",
	}
	unknown := h1.Reason(0).Code()
	for r := h1.Reason(1); r.Code() != unknown; r++ {
		codes = append(codes, r.Code())
	}
	return codes
}
