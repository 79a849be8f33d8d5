package admin

import (
	"context"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestServicesAreAddressedByName(t *testing.T) {
	f := new(fake)
	s := New(f.options())
	for _, what := range []string{"wake", "sleep", "stop", "restart"} {
		if w := call(s, "POST", "/api/v1/services/shop/"+what, ""); w.Code != 200 || !strings.Contains(w.Body.String(), `"id":"shop"`) {
			t.Errorf("POST /services/shop/%s: %d %s; want 200 with the status of shop", what, w.Code, w.Body)
		}
	}
	if want := []string{"wake shop", "sleep shop", "stop shop", "restart shop"}; !slices.Equal(f.asked, want) {
		t.Errorf("actions on services = %q, want %q", f.asked, want)
	}
	for _, target := range []string{"/api/v1/services/none", "/api/v1/services/none/logs"} {
		if w := call(s, "GET", target, ""); w.Code != 404 || !strings.Contains(w.Body.String(), `there is no service \"none\"`) {
			t.Errorf("GET %s: %d %s; want 404 with \"there is no service\"", target, w.Code, w.Body)
		}
	}
}

func TestServiceOutputIsUnmodified(t *testing.T) {
	for target, want := range map[string]string{
		"/api/v1/services/shop/logs":                     "shop 50 false\n",
		"/api/v1/services/shop/logs?lines=0&follow=true": "shop 0 true\n",
	} {
		if w := call(New(options()), "GET", target, ""); w.Body.String() != want || w.Header().Get("Content-Type") != textType {
			t.Errorf("GET %s: body %q, header %v; want %q as %s", target, w.Body, w.Header(), want, textType)
		}
	}
}

// A program may be silent for longer than the write timeout. The response must still end cleanly.
func TestServiceOutputEndsCleanlyAfterLongIdle(t *testing.T) {
	o := options()
	o.ServiceLogs = func(_ context.Context, _ core.ServiceID, _ int, _ bool, to io.Writer) error {
		_, err := io.WriteString(to, "word\n")
		to.(*flushWriter).c.SetWriteDeadline(time.Now().Add(-time.Second))
		return err
	}
	r := httptest.NewRequest("GET", "/api/v1/services/shop/logs?follow=true", nil)
	r.RequestURI = ""
	r.Host = "localhost"
	if status, _, body := roundTrip(t, startOn(t, New(o), socket(t), Access{}), r); status != 200 || body != "word\n" {
		t.Errorf("GET logs after the write deadline passed: %d %q, want 200 \"word\\n\"", status, body)
	}
}

// Access to the API must not allow changing the command that a service runs.
func TestNoRouteAcceptsAServiceCommand(t *testing.T) {
	for op := range New(options()).operations {
		if strings.Contains(op, "/services") && New(options()).operations[op].body {
			t.Errorf("%s accepts a request body, but routes of services must not", op)
		}
	}
}
