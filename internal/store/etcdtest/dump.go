package etcdtest

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"io"
	"net/http"
	"strings"
)

// pair is a key with its value, in the encoding of etcd's JSON gateway.
type pair struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value,omitempty"`
	Lease string `json:"lease,omitempty"`
}

// Database returns the URL of a store with an unused prefix.
func (s *Server) Database() (url string) { return s.URL() + "/" + rand.Text() + "/" }

// Dump returns the keys of the store at a URL from [Server.Database], without their prefix. It omits the keys that
// expire with a lease.
func (s *Server) Dump(url string) []byte {
	s.t.Helper()
	prefix := []byte(strings.TrimPrefix(url, s.URL()))
	end := append(bytes.Clone(prefix), 0xff)
	var found struct{ KVs []pair }
	if err := json.Unmarshal(s.call("range", map[string][]byte{"key": prefix, "range_end": end}), &found); err != nil {
		s.t.Fatal(err)
	}
	values := map[string][]byte{}
	for _, p := range found.KVs {
		if p.Lease == "" {
			values[string(p.Key[len(prefix):])] = p.Value
		}
	}
	dump, err := json.MarshalIndent(values, "", "  ")
	if err != nil {
		s.t.Fatal(err)
	}
	return dump
}

// Restore loads the result of [Server.Dump] into a new store, and returns its URL.
func (s *Server) Restore(dump []byte) (url string) {
	s.t.Helper()
	var values map[string][]byte
	if err := json.Unmarshal(dump, &values); err != nil {
		s.t.Fatal(err)
	}
	url = s.Database()
	for key, value := range values {
		s.call("put", pair{Key: []byte(strings.TrimPrefix(url, s.URL()) + key), Value: value})
	}
	return url
}

// call calls a method of the key-value service, and returns the response.
func (s *Server) call(method string, request any) []byte {
	s.t.Helper()
	body, err := json.Marshal(request)
	if err != nil {
		s.t.Fatal(err)
	}
	client := http.Client{Timeout: startWait, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Post("http://"+s.client+"/v3/kv/"+method, "application/json", bytes.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	response, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		s.t.Fatalf("etcd's %s: status %s, error %v; want 200\n%s", method, resp.Status, err, response)
	}
	return response
}
