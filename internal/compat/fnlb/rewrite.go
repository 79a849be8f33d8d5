package fnlb

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// fn servers return the URL of a function or trigger in an annotation, built from FN_PUBLIC_LB_URL
// or else from the request's Host. If that URL names a node, fn clients would bypass the balancer,
// so the rewriter substitutes the host that the client requested. Any other URL is a public address.

// endpoint matches the scheme and authority of such a URL. Quotes within JSON strings are escaped,
// so text in a user's description cannot match.
var endpoint = regexp.MustCompile(`("fnproject\.io/(?:fn/invokeEndpoint|trigger/httpEndpoint)"\s*:\s*")(https?):(?:\\?/){2}([^/"\\]+)`)

// maxAnswer is the maximum size of a response that is buffered for rewriting. Larger responses pass
// unchanged. A page of an fn list has 100 entries of a few KiB each.
const maxAnswer = 8 << 20

// rewrite replaces the scheme and host of those endpoints in a JSON text that name one of nodes.
func rewrite(body []byte, nodes []string, scheme, host string) []byte {
	return endpoint.ReplaceAllFunc(body, func(match []byte) []byte {
		parts := endpoint.FindSubmatch(match)
		address := withPort(string(parts[2]), string(parts[3]))
		if !slices.ContainsFunc(nodes, func(node string) bool { return strings.EqualFold(withPort("http", node), address) }) {
			return match
		}
		return fmt.Appendf(nil, "%s%s://%s", parts[1], scheme, host)
	})
}

// withPort adds the scheme's default port to an address that has none.
func withPort(scheme, address string) string {
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	if scheme == "https" {
		return address + ":443"
	}
	return address + ":80"
}

// hostname matches Host values that are safe to insert into JSON.
var hostname = regexp.MustCompile(`^[A-Za-z0-9._:\[\]-]+$`)

// Rewriter returns a handler that proxies to the balancer's inner listener and rewrites the
// endpoints in the responses. nodes returns the current addresses of the nodes.
func Rewriter(inner string, nodes func() []string, log *slog.Logger) http.Handler {
	var d net.Dialer
	return &httputil.ReverseProxy{
		Transport: &http.Transport{
			DialContext:           func(ctx context.Context, _, _ string) (net.Conn, error) { return d.DialContext(ctx, "unix", inner) },
			DisableCompression:    true,
			MaxIdleConnsPerHost:   16,
			IdleConnTimeout:       30 * time.Second,
			ResponseHeaderTimeout: time.Minute,
		},
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = "roost"
			r.Out.Host = r.In.Host
			r.Out.Header.Del("Accept-Encoding") // compressed responses cannot be rewritten
			for _, h := range []string{"If-None-Match", "If-Modified-Since", "Range"} {
				r.Out.Header.Del(h) // these refer to the original response
			}
			const proto = "X-Forwarded-Proto" // set by our own traffic listener
			r.Out.Header[proto] = r.In.Header[proto]
		},
		ModifyResponse: func(resp *http.Response) error { return rewriteAnswer(resp, nodes()) },
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusBadGateway)
			fmt.Fprintf(w, "{\"message\":%q}\n", "no fn server answered")
		},
	}
}

func rewriteAnswer(resp *http.Response, nodes []string) error {
	in := resp.Request
	host := in.Host
	if in.Method == http.MethodHead || resp.StatusCode != http.StatusOK || !strings.Contains(resp.Header.Get("Content-Type"), "json") || !hostname.MatchString(host) {
		return nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	if err != nil {
		return fmt.Errorf("read the response to rewrite its endpoints: %w", err)
	}
	if len(body) > maxAnswer {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(body), resp.Body), resp.Body}
		return nil
	}
	resp.Body.Close()
	scheme := "http"
	if in.Header.Get("X-Forwarded-Proto") == "https" {
		scheme = "https"
	}
	body = rewrite(body, nodes, scheme, host)
	resp.Body = io.NopCloser(bytes.NewReader(body))
	resp.ContentLength = int64(len(body))
	resp.Header.Set("Content-Length", strconv.Itoa(len(body)))
	resp.Header.Del("Etag")
	return nil
}
