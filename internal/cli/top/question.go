package top

import (
	"context"
	"errors"
	"net/http"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
)

// A change goes through ask, preview, confirmation by the user, and apply. If the preview is stale
// by then, apply returns to preview.

// call makes an API request in its own goroutine. It must not modify the state; the update that it
// returns does that.
type call func(context.Context, *client.Client) update

type update func(*state) call

type change struct {
	verb, title, done string
	send              func(context.Context, *client.Client) (*api.Changed, error)
}

func drain(pool core.PoolID, id core.NodeID) change {
	return change{"drain", "Drain " + string(id) + "?", string(id) + " is draining. u undoes that.",
		func(ctx context.Context, c *client.Client) (*api.Changed, error) {
			return c.Drain(ctx, pool, id, api.Hold{})
		}}
}

func undrain(pool core.PoolID, id core.NodeID) change {
	return change{"undrain", "Undrain " + string(id) + "?", string(id) + " is undrained.",
		func(ctx context.Context, c *client.Client) (*api.Changed, error) { return c.Undrain(ctx, pool, id) }}
}

func pin(pool core.PoolID, key string, ids []core.NodeID) change {
	return change{"pin", "Pin " + short(key) + " to " + names(ids, ", ") + "?", short(key) + " is pinned to " + names(ids, ", ") + ".",
		func(ctx context.Context, c *client.Client) (*api.Changed, error) {
			return c.SetPin(ctx, pool, api.Pin{Key: key, Nodes: ids})
		}}
}

func unpin(pool core.PoolID, key string) change {
	return change{"unpin", "Unpin " + short(key) + "?", short(key) + " is unpinned.",
		func(ctx context.Context, c *client.Client) (*api.Changed, error) { return c.RemovePin(ctx, pool, key) }}
}

// short truncates a long key, so that it does not push the preview off the screen.
func short(key string) string { return plain.of(key).name(56).String() }

// question is the dialog that confirms a change.
type question struct {
	change
	scroller
	shown *api.Preview // nil until the preview arrives
	again bool
	onYes bool
	sent  bool
}

func (s *state) ask(c change) call {
	q := &question{change: c}
	s.dialog = q
	return q.preview
}

func (q *question) preview(ctx context.Context, c *client.Client) update {
	answer, err := q.send(ctx, c.DryRun())
	return func(s *state) call {
		switch {
		case s.dialog != q: // the user has closed the dialog
		case err != nil:
			s.dialog = errorPage("Cannot "+q.verb, err)
		case answer.Preview == nil:
			s.dialog = errorPage("No preview", errors.New("the balancer returned no preview; check with 'roost status' whether it made the change"))
		default:
			q.shown = answer.Preview
		}
		return nil
	}
}

func (q *question) apply(ctx context.Context, c *client.Client) update {
	_, err := q.send(ctx, c.IfMatch(q.shown.ETag))
	return func(s *state) call {
		switch code := status(err); {
		case err == nil:
			s.dialog = nil
			s.setNotice(good.of(q.done))
		case code == http.StatusPreconditionFailed:
			next := &question{change: q.change, again: true}
			s.dialog = next
			return next.preview
		case code == 0:
			s.dialog = errorPage("No answer: the change may have been made", err)
		default:
			s.dialog = errorPage("Cannot "+q.verb, err)
		}
		return nil
	}
}

// status returns the HTTP status of an error response, or 0 for other errors.
func status(err error) int {
	if p, ok := errors.AsType[*client.Problem](err); ok {
		return p.Problem.Status
	}
	return 0
}

// press treats any unrecognized key as "no", so that pasted text changes nothing on terminals
// without bracketed paste.
func (q *question) press(s *state, key rune) call {
	switch {
	case q.sent:
	case key == 'y' || key == 'Y' || (key == keyEnter && q.onYes):
		q.sent = q.shown != nil
		if q.sent {
			return q.apply
		}
	case key == keyLeft || key == keyRight:
		q.onYes = key == keyRight && q.shown != nil
	case key < 0 && q.scroll(s, q.text(s), key):
	default:
		s.dialog = nil
		s.setNotice(plain.of("Nothing was changed."))
	}
	return nil
}

func (q *question) text(s *state) []line {
	body := when(q.again, []line{warn.of("! Not done: something changed meanwhile. Now this would happen:")})
	if q.shown == nil {
		return s.titled(q.title, append(body, dim.of("Loading the preview…")))
	}
	for _, l := range q.shown.Lines {
		body = append(body, plain.of(l))
	}
	return s.titled(q.title, body)
}

func (q *question) draw(s *state) []line {
	button := func(label string, on bool) line {
		if on {
			return selected.of("[ " + label + " ]")
		}
		return plain.of("  " + label + "  ")
	}
	no := "n  keep it"
	yes := "y  " + q.verb + " it"
	if s.width < 48 {
		no = "n no"
		yes = "y yes"
	}
	foot := join(button(no, !q.onYes), gap(1), when(q.shown != nil, button(yes, q.onYes)).left(len(yes)+4))
	if q.sent {
		foot = dim.of("Waiting for the balancer…")
	}
	return q.visible(s, q.text(s), foot)
}
