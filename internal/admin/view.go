package admin

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// viewRoutes registers the routes used by 'roost top' and the web page.
func (r *router) viewRoutes() {
	type input struct {
		Pool     core.PoolID    `query:"pool" doc:"name of a pool; defaults to the busiest pool" example:"default"`
		Service  core.ServiceID `query:"service" doc:"name of a local service, to show instead of a pool" example:"shop"`
		Overview bool           `query:"overview" doc:"show all parts of the balancer instead of a pool"`
	}
	screen := func(in *input) (api.Screen, error) {
		if (in.Pool != "" && in.Service != "") || (in.Overview && (in.Pool != "" || in.Service != "")) {
			return api.Screen{}, refuse(http.StatusUnprocessableEntity, api.CodeInvalid, "give only one of pool, service and overview")
		}
		return api.Screen{Pool: in.Pool, Service: in.Service, Overview: in.Overview}, nil
	}
	add(r, http.MethodGet, "/view", "view", "The live view of a pool, a service or the whole balancer", r.options.View != nil, []int{http.StatusNotFound},
		func(_ context.Context, in *input) (*answer[*api.View], error) {
			s, err := screen(in)
			if err != nil {
				return nil, err
			}
			return answerOrRefuse(r.options.View(s))
		})
	add(r, http.MethodGet, "/view/stream", "view-stream", "Stream the live view, with changes every second", r.options.FollowView != nil,
		[]int{http.StatusNotFound, http.StatusServiceUnavailable},
		func(ctx context.Context, in *input) (*huma.StreamResponse, error) {
			s, err := screen(in)
			if err != nil {
				return nil, err
			}
			events, err := r.options.FollowView(ctx, s)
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
				w.Header().Set("Content-Type", eventStream)
				w.Header().Set("X-Accel-Buffering", "no") // disable buffering in an nginx proxy
				if q.Method == http.MethodHead {
					return
				}
				control := http.NewResponseController(w)
				for name, data := range events {
					control.SetWriteDeadline(time.Now().Add(writeTimeout))
					fmt.Fprintf(w, "event: %s\ndata: ", name)
					w.Write(data) // flush below detects write errors
					if !flush(control, w, []byte("\n\n")) {
						return
					}
				}
			}}, nil
		}, func(op *huma.Operation, _ *operation) {
			op.Description = "Server-sent events (HTML Living Standard, 9.2). The first event is named view and has a View as its data. It is followed every second by " +
				"a change event with a ViewChange, or by another view event. The stream ends when the pool or service is removed, or when the balancer stops or is upgraded."
			op.Responses = map[string]*huma.Response{"200": {Description: "OK", Content: map[string]*huma.MediaType{
				eventStream: r.eventsOf("a View or a ViewChange", reflect.TypeFor[api.View](), reflect.TypeFor[api.ViewChange]())}}}
		})
}
