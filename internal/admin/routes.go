package admin

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"sync"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// root is the path prefix of the API. An incompatible change requires a new prefix.
const root = "/api/v1"

// operation holds the properties of a route that are checked before its handler runs.
type operation struct {
	page       bool // outside the API; the handler interprets the query itself
	body       bool // accepts a request body
	socketOnly bool
	tokenRule  tokenRule
}

// tokenRule specifies when a route needs no token.
type tokenRule uint8

const (
	tokenNeeded      tokenRule = iota
	freeWithoutQuery           // no token needed if the query is empty
	freeIfConfigured           // no token needed if admin.open_metrics is set
	tokenFree
)

func (o operation) needsNoToken(r *http.Request, settings core.Admin) bool {
	switch o.tokenRule {
	case freeWithoutQuery:
		return r.URL.RawQuery == ""
	case freeIfConfigured:
		return settings.OpenMetrics
	}
	return o.tokenRule == tokenFree
}

// New returns a Server backed by the functions in o.
func New(o Options) *Server {
	s := &Server{options: o, log: o.Log, mux: http.NewServeMux(), operations: map[string]operation{}, streams: make(chan struct{}, maxStreams)}
	s.groupsTurn = make(chan struct{}, 1)
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.logouts.load(o.Logouts)
	a := humago.New(s.mux, humaConfig())
	a.OpenAPI().Components.Schemas.RegisterTypeAlias(reflect.TypeFor[huma.ErrorModel](), reflect.TypeFor[api.Problem]())
	r := &router{s, a}
	r.pageRoutes()
	r.showRoutes()
	r.viewRoutes()
	r.changeRoutes()
	r.rebalanceRoutes()
	r.groupRoutes()
	r.tenantsRoute()
	r.memberRoutes()
	r.serviceRoutes()
	r.certificateRoutes()
	r.processRoutes()
	s.document = sync.OnceValue(func() []byte { // on first use, because encoding delays the start
		text, err := json.MarshalIndent(a.OpenAPI(), "", "  ")
		if err != nil {
			panic(err) // the document depends only on this package
		}
		return text
	})
	r.get("openapi", root+"/openapi.json", "This document", page{kind: jsonType}, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", jsonType)
		w.Write(s.document())
	})
	completeDocument(a.OpenAPI())
	return s
}

// router registers each route in both the mux and the OpenAPI document, to keep them in sync.
type router struct {
	*Server
	api huma.API
}

// page describes the responses of a route that huma does not handle.
type page struct {
	kind     string // media type
	others   []int  // statuses other than 200 that use this media type
	problems []int  // error statuses in addition to commonStatuses
	operation
}

// get registers a page for the GET method.
func (r *router) get(id, path, summary string, p page, h http.HandlerFunc) {
	op := &huma.Operation{OperationID: id, Method: http.MethodGet, Path: path, Summary: summary, Responses: map[string]*huma.Response{}}
	document := func(statuses []int, kind string, schema *huma.Schema) {
		for _, status := range statuses {
			op.Responses[strconv.Itoa(status)] = &huma.Response{Description: http.StatusText(status),
				Content: map[string]*huma.MediaType{kind: {Schema: schema}}}
		}
	}
	schema := &huma.Schema{Type: huma.TypeString}
	if p.kind == jsonType {
		schema = &huma.Schema{Type: huma.TypeObject}
	}
	document(append(p.others, http.StatusOK), p.kind, schema)
	document(slices.Concat(p.problems, commonStatuses), problemType, r.api.OpenAPI().Components.Schemas.Schema(reflect.TypeFor[api.Problem](), true, "Problem"))
	switch p.tokenRule {
	case tokenFree:
		delete(op.Responses, strconv.Itoa(http.StatusUnauthorized))
		op.Security = []map[string][]string{{}}
	case freeWithoutQuery, freeIfConfigured:
		op.Security = []map[string][]string{{}, {"token": {}}}
	}
	r.api.OpenAPI().AddOperation(op)
	pattern := "GET " + path
	if path == "/" {
		pattern += "{$}"
	}
	r.mux.HandleFunc(pattern, h)
	r.operations[pattern] = p.operation
}

const jsonType = "application/json"

// commonStatuses lists the error statuses that any route can return.
var commonStatuses = []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestTimeout,
	http.StatusRequestEntityTooLarge, http.StatusInternalServerError}

// add registers an API route. offered reports whether the balancer supports the route, and errors
// lists its statuses in addition to those common to all routes.
func add[I, O any](r *router, method, path, id, summary string, offered bool, errors []int,
	h func(context.Context, *I) (*O, error), with ...func(*huma.Operation, *operation)) {
	op := huma.Operation{OperationID: id, Method: method, Path: root + path, Summary: summary,
		MaxBodyBytes: api.MaxBody + 1, BodyReadTimeout: -1, // readBody has already read and limited the body
		Errors: slices.Concat(commonStatuses, []int{http.StatusUnprocessableEntity, http.StatusNotImplemented}, errors)}
	var needs operation
	_, needs.body = reflect.TypeFor[I]().FieldByName("Body")
	if needs.body {
		op.Errors = append(op.Errors, http.StatusUnsupportedMediaType)
	}
	for _, f := range with {
		f(&op, &needs)
	}
	huma.Register(r.api, op, func(ctx context.Context, in *I) (*O, error) {
		if !offered {
			return nil, notOffered()
		}
		out, err := h(ctx, in)
		if err != nil {
			return nil, err
		}
		emptyLists(reflect.ValueOf(out))
		return out, nil
	})
	r.operations[method+" "+op.Path] = needs
}

func notOffered() *failure {
	return refuse(http.StatusNotImplemented, api.CodeNotOffered, "this balancer does not support the operation")
}

// eventsOf describes a stream whose events have the given types of data. OpenAPI 3.1 has no field for these, and huma
// drops a schema that nothing refers to, so an extension lists them.
func (r *router) eventsOf(description string, types ...reflect.Type) *huma.MediaType {
	var data []*huma.Schema
	for _, t := range types {
		data = append(data, r.api.OpenAPI().Components.Schemas.Schema(t, true, t.Name()))
	}
	return &huma.MediaType{Schema: &huma.Schema{Type: huma.TypeString, Description: "the data of each event is " + description,
		Extensions: map[string]any{"x-event-data": data}}}
}
