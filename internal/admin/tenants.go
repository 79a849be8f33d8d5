package admin

import (
	"context"
	"net/http"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// tenantsRoute registers the route that streams a pool's tenants.
func (r *router) tenantsRoute() {
	type input struct {
		InPool
		Shard core.NodeID `query:"shard" doc:"only the tenants whose data is on this node" example:"a"`
	}
	add(r, http.MethodGet, "/pools/{pool}/tenants", "tenants", "List the tenants of a pool", r.options.Status != nil && r.options.Tenants != nil,
		[]int{http.StatusNotFound, http.StatusServiceUnavailable},
		func(_ context.Context, in *input) (*huma.StreamResponse, error) {
			if _, _, err := r.pool(in.Pool); err != nil {
				return nil, err
			}
			write, err := r.options.Tenants(in.Pool, in.Shard)
			if err != nil {
				return nil, failed(err, http.StatusUnprocessableEntity, api.CodeInvalid)
			}
			release, err := r.takeStream()
			if err != nil {
				return nil, err
			}
			return &huma.StreamResponse{Body: func(c huma.Context) {
				defer release()
				q, w := humago.Unwrap(c)
				w.Header().Set("Content-Type", textType)
				w.WriteHeader(http.StatusOK)
				if q.Method != http.MethodHead && write(&flushWriter{w, http.NewResponseController(w)}) != nil {
					panic(http.ErrAbortHandler) // otherwise the list would look complete
				}
			}}, nil
		}, func(op *huma.Operation, _ *operation) {
			op.Description = "The lines that this balancer has accepted, as the shortest tenants file that gives each tenant the same state."
			op.Responses = map[string]*huma.Response{"200": {Description: "OK", Content: map[string]*huma.MediaType{
				textType: {Schema: &huma.Schema{Type: huma.TypeString}}}}}
		})
}
