package client

import (
	"context"
	"net/http"

	"roost/internal/admin/api"
)

// Link makes a link to the web page. Only the unix socket answers.
func (c *Client) Link(ctx context.Context, r api.LinkRequest) (*api.Link, error) {
	var l api.Link
	return &l, c.call(ctx, callTimeout, http.MethodPost, "/links", r, &l)
}
