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
	forced            *change // the same change with --force, or nil
}

func drain(pool core.PoolID, id core.NodeID) change {
	with := func(h api.Hold) change {
		return change{verb: "drain", title: "Drain " + string(id) + "?", done: string(id) + " is draining. u undoes that.",
			send: func(ctx context.Context, c *client.Client) (*api.Changed, error) { return c.Drain(ctx, pool, id, h) }}
	}
	c := with(api.Hold{})
	c.forced = new(with(api.Hold{Force: true}))
	return c
}

func undrain(pool core.PoolID, id core.NodeID) change {
	return change{verb: "undrain", title: "Undrain " + string(id) + "?", done: string(id) + " is undrained.",
		send: func(ctx context.Context, c *client.Client) (*api.Changed, error) { return c.Undrain(ctx, pool, id) }}
}

func pin(pool core.PoolID, key string, ids []core.NodeID) change {
	return change{verb: "pin", title: "Pin " + short(key) + " to " + names(ids, ", ") + "?", done: short(key) + " is pinned to " + names(ids, ", ") + ".",
		send: func(ctx context.Context, c *client.Client) (*api.Changed, error) {
			return c.SetPin(ctx, pool, api.Pin{Key: key, Nodes: ids})
		}}
}

func unpin(pool core.PoolID, key string) change {
	return change{verb: "unpin", title: "Unpin " + short(key) + "?", done: short(key) + " is unpinned.",
		send: func(ctx context.Context, c *client.Client) (*api.Changed, error) { return c.RemovePin(ctx, pool, key) }}
}

// short truncates a long key, so that it does not push the preview off the screen.
func short(key string) string { return plain.of(key).name(56).String() }

// question is the dialog that confirms a change.
type question struct {
	change
	scroller
	shown   *api.Preview // nil until the preview arrives
	warning string
	again   bool
	onYes   bool
	sent    bool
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
			s.dialog = q.refusal(err)
		case answer.Preview == nil:
			s.dialog = errorPage("No preview", errors.New("the balancer returned no preview; check with 'roost status' whether it made the change"))
		default:
			q.shown = answer.Preview
			q.warning = answer.Warning
		}
		return nil
	}
}

// refusal returns the page for a preview that has failed. It offers --force if that would help.
func (q *question) refusal(err error) *page {
	p := errorPage("Cannot "+q.verb, err)
	if refused, ok := errors.AsType[*client.Problem](err); ok && refused.Problem.Code == core.CodeLastNode && q.forced != nil {
		p.hints = []line{hint("d", "preview with --force")}
		p.act = func(s *state, key rune) call {
			if key != 'd' {
				return nil
			}
			return s.ask(*q.forced)
		}
	}
	return p
}

func (q *question) apply(ctx context.Context, c *client.Client) update {
	answer, err := q.send(ctx, c.IfMatch(q.shown.ETag))
	return func(s *state) call {
		switch code := status(err); {
		case err == nil && answer.Warning != "":
			s.dialog = &page{title: q.done, content: fixed(warningLines(answer.Warning)...)}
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
	body = append(body, warningLines(q.warning)...)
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
