package engine_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestRequestAndResponseAreProxied(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s host=%s xff=%s via=%s", r.Method, r.URL, r.Host, r.Header.Get("X-Forwarded-For"), r.Header.Get("Via"))
	})
	p := engine.start(t, nil, n)
	c := Client(t)
	for i := 1; i <= 3; i++ {
		res, body := Get(t, c, "http://"+p.Addr+"/a/b?c=d")
		want := "GET /a/b?c=d host=" + p.Addr + " xff=127.0.0.1 via=1.1 roost"
		if engine.h2Clients {
			want = strings.Replace(want, "via=1.1", "via=2.0", 1)
		}
		if res.StatusCode != 200 || body != want {
			t.Fatalf("GET: got %d %q, want 200 %q", res.StatusCode, body, want)
		}
		if r := p.Wait(i); r.Status != 200 || r.Node != "n1" || r.BytesOut != int64(len(want)) || string(r.Key) != "/a/b" || r.Client != loopback {
			t.Errorf("record = %+v, want status 200, node n1, %d bytes out, key /a/b and a loopback client", r, len(want))
		}
	}
}

func (engine subject) TestBodiesGoBothWays(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex() // otherwise net/http discards the unread body
		w.Header().Set("Got-Length", fmt.Sprint(r.ContentLength))
		io.Copy(w, r.Body)
	})
	p := engine.start(t, nil, n)
	c := Client(t)
	for _, size := range []int{0, 1, 100, 4<<10 - 1, 4 << 10, 100 << 10, 3 << 20} {
		for _, chunked := range []bool{false, true} {
			want := bytes.Repeat([]byte("0123456789abcde\n"), size/16+1)[:size]
			var body io.Reader = bytes.NewReader(want)
			if chunked {
				body = io.MultiReader(body)
			}
			res, err := c.Post("http://"+p.Addr+"/echo", "text/plain", body)
			if err != nil {
				t.Fatalf("POST of %d bytes, chunked %v, failed: %v", size, chunked, err)
			}
			got, err := io.ReadAll(res.Body)
			res.Body.Close()
			if err != nil || !bytes.Equal(got, want) {
				t.Fatalf("POST of %d bytes, chunked %v: got %d bytes, error %v; want the same body back", size, chunked, len(got), err)
			}
			if l := res.Header.Get("Got-Length"); !chunked && l != fmt.Sprint(size) {
				t.Errorf("the node saw a Content-Length of %s, want %d", l, size)
			}
		}
	}
}

func (engine subject) TestAnEmptyPoolAnswers503(t *testing.T) {
	p := engine.start(t, nil)
	res, body := Get(t, Client(t), "http://"+p.Addr+"/")
	if res.StatusCode != 503 || !strings.Contains(body, `"pool_empty"`) {
		t.Errorf("GET from an empty pool: got %d %q, want 503 pool_empty", res.StatusCode, body)
	}
}

func (engine subject) TestARefusedConnectionGoesToTheNextNode(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) })
	p := engine.start(t, nil, refusing(t), n)
	res, err := Client(t).Post("http://"+p.Addr+"/", "text/plain", strings.NewReader("hello"))
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, _ := io.ReadAll(res.Body)
	if res.StatusCode != 200 || string(b) != "hello" {
		t.Errorf("POST: got %d %q, want 200 \"hello\"", res.StatusCode, b)
	}
	if r := p.Wait(1); r.Tries != 2 || r.Node != "n2" {
		t.Errorf("record = %+v, want 2 tries and node n2", r)
	}
}
