package client

import (
	"context"
	"net/http"

	"roost/internal/admin/api"
)

// Link creates a login link to the web page. It works only over the unix socket.
func (c *Client) Link(ctx context.Context, r api.LinkRequest) (*api.Link, error) {
	var l api.Link
	return &l, c.call(ctx, callTimeout, http.MethodPost, "/links", r, &l)
}
