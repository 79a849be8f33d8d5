package admin

import (
	"context"
	"net/http"
	"reflect"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"roost/internal/admin/api"
)

// processRoutes registers the routes for configuration, reloads, explanations, upgrades, shutdown,
// events and logins.
func (r *router) processRoutes() {
	add(r, http.MethodGet, "/config", "config", "The configuration in use", r.options.Config != nil, nil,
		func(context.Context, *noInput) (*answer[api.Config], error) {
			return &answer[api.Config]{r.options.Config()}, nil
		})
	add(r, http.MethodGet, "/config/variables", "variables", "The values of the configuration's environment variables", r.options.Variables != nil, nil,
		func(context.Context, *noInput) (*answer[api.Variables], error) {
			return &answer[api.Variables]{r.options.Variables()}, nil
		}, func(op *huma.Operation, needs *operation) {
			needs.socketOnly = true
			op.Description = "For 'roost render'. Available over the unix socket only, whose users can already run programs as the balancer's user."
		})
	add(r, http.MethodPost, "/reload", "reload", "Reload the configuration", r.options.Reload != nil, nil,
		func(ctx context.Context, in *struct {
			DryRun bool `query:"dry_run" doc:"only report what would change"`
			Remap  bool `query:"remap" doc:"accept a change that gives the tenants of a pool that keeps data other nodes"`
		}) (*answer[api.Reload], error) {
			if in.Remap && r.options.Remap != nil {
				return &answer[api.Reload]{r.options.Remap(ctx, in.DryRun)}, nil
			}
			return &answer[api.Reload]{r.options.Reload(ctx, "api", in.DryRun)}, nil
		}, func(op *huma.Operation, _ *operation) {
			op.Description = "An invalid configuration is not an HTTP error: the response has ok set to false and lists all problems in errors. Nothing is changed."
		})
	add(r, http.MethodPost, "/explain", "explain", "Explain how a request would be routed", r.options.Explain != nil, []int{http.StatusNotFound},
		func(_ context.Context, in *struct{ Body api.Request }) (*answer[api.Explanation], error) {
			return answerOrRefuse(r.options.Explain(in.Body))
		})
	add(r, http.MethodPost, "/upgrade", "upgrade", "Start the new binary and hand the listeners over to it", r.options.Upgrade != nil,
		[]int{http.StatusConflict, http.StatusServiceUnavailable},
		func(ctx context.Context, _ *noInput) (*answer[api.Upgrade], error) {
			up, err := r.options.Upgrade(ctx)
			if err != nil {
				return nil, failed(err, http.StatusConflict, api.CodeUpgradeFailed)
			}
			return &answer[api.Upgrade]{up}, nil
		}, func(op *huma.Operation, needs *operation) {
			needs.socketOnly = true
			op.Description = "Available over the unix socket only, because anyone with access to the socket can already run the binary."
		})
	add(r, http.MethodPost, "/stop", "stop", "Drain and stop this balancer", r.options.Stop != nil, []int{http.StatusServiceUnavailable},
		func(ctx context.Context, _ *noInput) (*answer[api.Stop], error) {
			stop, err := r.options.Stop(ctx)
			if err != nil {
				return nil, failed(err, http.StatusInternalServerError, api.CodeInternal)
			}
			return &answer[api.Stop]{stop}, nil
		}, func(op *huma.Operation, needs *operation) {
			needs.socketOnly = true
			op.Description = "Starts a graceful shutdown, as SIGTERM does, and responds at once. Processes from before an upgrade stop too. " +
				"Repeating the request has no further effect. Available over the unix socket only."
		})
	r.eventRoute()
	r.loginRoutes()
}

// eventRoute registers the event stream. It does not use huma's streams, which have no heartbeat
// and no end.
func (r *router) eventRoute() {
	type input struct {
		LastEventID uint64 `header:"Last-Event-ID" doc:"ID of the last event received; the stream resumes after it. If omitted, all stored events are sent"`
		Follow      bool   `query:"follow" default:"true" doc:"if false, the stream ends after the stored events"`
	}
	add(r, http.MethodGet, "/events", "events", "Stream state changes, as recorded in the log", r.options.Events != nil,
		[]int{http.StatusServiceUnavailable},
		func(_ context.Context, in *input) (*huma.StreamResponse, error) {
			release, err := r.takeStream()
			if err != nil {
				return nil, err
			}
			return &huma.StreamResponse{Body: func(c huma.Context) {
				defer release()
				q, w := humago.Unwrap(c)
				if q.Method == http.MethodHead {
					w.Header().Set("Content-Type", eventStream)
					return
				}
				stream(q.Context(), w, r.options.Events, in.LastEventID, in.Follow)
			}}, nil
		}, func(op *huma.Operation, _ *operation) {
			op.Description = "Server-sent events (HTML Living Standard, 9.2). Each event has an id, and an Event object as its data. " +
				"An event named gap means that some events after Last-Event-ID are no longer stored. A comment is sent every 15 s."
			op.Responses = map[string]*huma.Response{"200": {Description: "OK", Content: map[string]*huma.MediaType{
				eventStream: r.eventsOf("an Event", reflect.TypeFor[api.Event]())}}}
		})
}
