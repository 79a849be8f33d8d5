package admin

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// causeOperator is the cause recorded for holds set through the API.
const causeOperator = "operator"

// changeRoutes registers the routes that change pools, nodes and keys.
func (r *router) changeRoutes() {
	errors := []int{http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed, http.StatusServiceUnavailable}
	offered := r.options.Change != nil
	add(r, http.MethodPatch, "/pools/{pool}", "set-homes", "Set the number of homes per key", offered, errors,
		func(ctx context.Context, in *struct {
			InPool
			ChangeParams
			Body api.Homes
		}) (*answerWithETag[api.Changed], error) {
			c := core.SetHomes{Pool: in.Pool}
			if in.Body.Homes != nil {
				c.Homes = *in.Body.Homes
			}
			return r.change(ctx, in.ChangeParams, c)
		})
	add(r, http.MethodPost, "/pools/{pool}/nodes", "add-node", "Add a node", offered && r.options.Node != nil, errors,
		func(ctx context.Context, in *struct {
			InPool
			ChangeParams
			Body api.Node
		}) (*answerWithETag[api.Changed], error) {
			n, err := r.newNode(in.Body)
			if err != nil {
				return nil, err
			}
			return r.change(ctx, in.ChangeParams, core.AddNode{Pool: in.Pool, Node: n})
		})
	add(r, http.MethodPatch, "/pools/{pool}/nodes/{node}", "set-weight", "Set the weight of a node", offered, errors,
		func(ctx context.Context, in *struct {
			InNode
			ChangeParams
			Body api.Weight
		}) (*answerWithETag[api.Changed], error) {
			c := core.SetWeight{Pool: in.Pool, Node: in.Node}
			if in.Body.Weight != nil {
				c.Weight = thousandths(*in.Body.Weight)
			}
			return r.change(ctx, in.ChangeParams, c)
		})
	add(r, http.MethodDelete, "/pools/{pool}/nodes/{node}", "remove-node", "Remove a node added through the API", offered, errors,
		func(ctx context.Context, in *struct {
			InNode
			ChangeParams
		}) (*answerWithETag[api.Changed], error) {
			return r.change(ctx, in.ChangeParams, core.RemoveNode{Pool: in.Pool, Node: in.Node})
		})
	hold := func(verb, summary string, kind core.HoldKind) {
		add(r, http.MethodPost, "/pools/{pool}/nodes/{node}/"+verb, verb, summary, offered, errors,
			func(ctx context.Context, in *struct {
				InNode
				ChangeParams
				Body *api.Hold
			}) (*answerWithETag[api.Changed], error) {
				c := core.SetHold{Pool: in.Pool, Node: in.Node, Hold: core.Hold{Kind: kind, Cause: causeOperator}}
				if in.Body != nil {
					var err error
					c.Hold.Deadline, err = deadline(in.Body.Deadline)
					if err != nil {
						return nil, err
					}
					c.Force = in.Body.Force
				}
				return r.change(ctx, in.ChangeParams, c)
			})
	}
	hold("drain", "Drain a node; in a pool with moves its groups move away", core.Draining)
	hold("down", "Take a node down, and close its connections", core.Down)
	add(r, http.MethodPost, "/pools/{pool}/nodes/{node}/undrain", "undrain", "Undo a drain or down", offered, errors,
		func(ctx context.Context, in *struct {
			InNode
			ChangeParams
		}) (*answerWithETag[api.Changed], error) {
			return r.change(ctx, in.ChangeParams, core.LiftHold{Pool: in.Pool, Node: in.Node})
		})
	add(r, http.MethodPut, "/pools/{pool}/pins", "pin", "Pin a key", offered, errors,
		func(ctx context.Context, in *struct {
			InPool
			ChangeParams
			Body api.Pin
		}) (*answerWithETag[api.Changed], error) {
			pin := core.PinIntent{Key: in.Body.Key, Nodes: in.Body.Nodes, Homes: in.Body.Homes}
			done, err := r.change(ctx, in.ChangeParams, core.SetPin{Pool: in.Pool, Pin: pin})
			if err == nil {
				done.Body.Warning = r.pinWarning(in.Pool, pin.Key)
			}
			return done, err
		})
	add(r, http.MethodDelete, "/pools/{pool}/pins", "unpin", "Remove a pin", offered, errors,
		func(ctx context.Context, in *struct {
			InPool
			ChangeParams
			Key string `query:"key" required:"true" doc:"the key" example:"acme/billing"`
		}) (*answerWithETag[api.Changed], error) {
			return r.change(ctx, in.ChangeParams, core.RemovePin{Pool: in.Pool, Key: in.Key})
		})
}

// change applies one change, or previews it in a dry run.
func (s *Server) change(ctx context.Context, how ChangeParams, c core.Change) (*answerWithETag[api.Changed], error) {
	rev, etag, err := how.condition()
	var done api.Changed
	switch {
	case err != nil:
		return nil, err
	case !how.DryRun && etag == "":
		done, err = s.options.Change(ctx, c, rev)
	case s.options.Preview == nil || s.options.ChangeAsShown == nil:
		return nil, notOffered()
	case how.DryRun:
		done, err = s.preview(ctx, c, rev, etag)
	default:
		done, err = s.options.ChangeAsShown(ctx, c, etag)
	}
	if err != nil {
		return nil, failed(err, http.StatusInternalServerError, api.CodeInternal)
	}
	return revision(done.Revision, done), nil
}

func (s *Server) preview(ctx context.Context, c core.Change, rev *uint64, etag string) (api.Changed, error) {
	shown, err := s.options.Preview(ctx, c)
	if err != nil {
		return shown, err
	}
	if (rev != nil && *rev != shown.Revision) || (etag != "" && etag != shown.Preview.ETag) {
		return shown, &core.ChangeError{Code: core.CodeRevisionChanged, Text: "If-Match does not match, because the state has changed; fetch the current state and retry"}
	}
	if login, _ := ctx.Value(sessionKey{}).(*session); login != nil { // keys may be secrets, such as cookies
		for i := range shown.Preview.Pins {
			shown.Preview.Pins[i].Key = ""
		}
	}
	return shown, nil
}

// condition parses If-Match (RFC 9110, 13.1.1) and returns a revision, the ETag of a preview, or
// neither. A weak ETag never matches.
func (m ChangeParams) condition() (*uint64, string, error) {
	text := strings.TrimSpace(m.IfMatch)
	switch {
	case text == "" || text == "*": // unconditional
		return nil, "", nil
	case strings.HasPrefix(text, "W/"):
		return nil, "", refuse(http.StatusPreconditionFailed, core.CodeRevisionChanged, "a weak ETag in If-Match never matches")
	}
	inner, opened := strings.CutPrefix(text, `"`)
	inner, closed := strings.CutSuffix(inner, `"`)
	inner, digest, shown := strings.Cut(inner, "-")
	rev, err := strconv.ParseUint(inner, 10, 64)
	if err != nil || !opened || !closed || (shown && (digest == "" || strings.Trim(digest, "0123456789abcdef") != "")) {
		return nil, "", refuse(http.StatusBadRequest, api.CodeBadRequest, `If-Match must be one ETag in quotes, as in "42", or the etag of a preview, not %s`, text)
	}
	if shown {
		return nil, text, nil
	}
	return &rev, "", nil
}

// newNode converts a request body to a node. Options.Node validates the name and address by parsing
// them as a node's short form, so the rest of that syntax is rejected here.
func (s *Server) newNode(n api.Node) (core.Node, error) {
	text := n.Address
	if n.Name != "" {
		text = n.Name + "=" + n.Address
	}
	if (strings.ContainsAny(n.Address, "=*") && !strings.HasPrefix(n.Address, "unix:")) || strings.Contains(n.Name, "=") {
		return core.Node{}, refuse(http.StatusUnprocessableEntity, api.CodeInvalid,
			"%s: name, address and weight must be given in separate fields", strconv.Quote(text))
	}
	made, err := s.options.Node(text)
	if err != nil {
		return core.Node{}, failed(err, http.StatusUnprocessableEntity, api.CodeInvalid)
	}
	if n.Name != "" && made.ID != core.NodeID(n.Name) {
		return core.Node{}, refuse(http.StatusUnprocessableEntity, api.CodeInvalid, "%s is not a valid node name", strconv.Quote(n.Name))
	}
	made.Zone = n.Zone
	made.Weight = core.WeightOne
	made.Ports = n.Ports
	made.Public = n.Public
	if n.Weight != 0 {
		made.Weight = thousandths(n.Weight)
	}
	return made, nil
}

// thousandths converts a weight to the fixed-point form of package core. The schema checks its
// range.
func thousandths(weight float64) uint32 { return uint32(weight*core.WeightOne + 0.5) }

// deadline parses the time limit of a drain. An empty string means no limit.
func deadline(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, refuse(http.StatusUnprocessableEntity, api.CodeInvalid, "body.deadline: %s is not a positive duration, such as 10m",
			strconv.Quote(text))
	}
	return d, nil
}

// pinWarning returns the reason why a pin by command may not have the intended effect, or "".
func (s *Server) pinWarning(pool core.PoolID, key string) string {
	if s.options.Key == nil {
		return ""
	}
	k, _ := s.options.Key(pool, key) // fails only for a pool of another balancer, whose routes are unknown
	return k.Warning
}
