package main

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strconv"
	"time"
)

// fakeVariable makes the test binary run fakeProxy. It holds the path of a fakeConfig.
const fakeVariable = "BENCH_TEST_PROXY"

type fakeConfig struct {
	Port  int
	Nodes []int
	Tick  time.Duration // interval at which the proxy wakes up; 0 for never
}

// fakeProxy is a proxy in its own process, which reads its configuration for each request.
func fakeProxy(path string) error {
	read := func() (c fakeConfig) {
		text, _ := os.ReadFile(path)
		json.Unmarshal(text, &c)
		return c
	}
	if tick := read().Tick; tick > 0 {
		go func() {
			for range time.Tick(tick) {
			}
		}()
	}
	rp := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		ports := read().Nodes
		h := fnv.New32a()
		h.Write([]byte(r.In.Header.Get("X-Key")))
		r.SetURL(&url.URL{Scheme: "http", Host: "127.0.0.1:" + strconv.Itoa(ports[h.Sum32()%uint32(len(ports))])})
		r.SetXForwarded()
		r.Out.Host = r.In.Host
	}}
	return http.ListenAndServe(fmt.Sprintf("127.0.0.1:%d", read().Port), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		rp.ServeHTTP(w, r)
	}))
}
