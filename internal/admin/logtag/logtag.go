// Package logtag marks the log records that the view treats specially, so that their wording can change freely.
// A tag travels in the record's context, and appears neither in the log nor in the API:
//
//	log.InfoContext(logtag.Kind(api.EventRequested), "reloaded")
package logtag

import (
	"context"

	"roost/internal/admin/api"
	"roost/internal/core"
)

type key struct{}

// Kind returns the context for a record of the given kind.
func Kind(kind api.EventKind) context.Context {
	return context.WithValue(context.Background(), key{}, api.EventTag{Kind: kind})
}

// Service returns the context for a record about a service that has no attribute "service".
func Service(id core.ServiceID) context.Context {
	return context.WithValue(context.Background(), key{}, api.EventTag{Service: id})
}

// handshakeFailed is logged by the data path, which may not import this package. A test in package serve fails
// if the two texts differ.
const handshakeFailed = "TLS handshake failed"

// Of returns the tag of a record, or the zero value if it has none.
func Of(ctx context.Context, message string) api.EventTag {
	if message == handshakeFailed || message == core.GroupMovedMessage {
		return api.EventTag{Kind: api.EventRoutine}
	}
	tag, _ := ctx.Value(key{}).(api.EventTag)
	return tag
}
