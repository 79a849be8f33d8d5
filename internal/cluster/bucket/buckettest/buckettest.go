// Package buckettest provides an S3 server for tests, with fault injection. It does not check
// signatures.
package buckettest

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"roost/internal/core"
)

// Bucket is the name of a Server's only bucket.
const Bucket = "my-bucket"

// Faults selects the failures that a Server simulates.
type Faults struct {
	Down     bool // connections are closed without a response
	Silent   bool // requests wait until the client gives up
	Public   bool // requests need no credentials
	ReadOnly bool // writes get 403
	// FailWrites is the fraction of writes that get 500. Half of them take effect anyway.
	FailWrites       float64
	IgnoreConditions bool
	RefuseConditions bool // conditional writes get 501
	BareETags        bool // a quoted If-Match gets 412, as from Ceph
}

// Server is an S3 server that runs on loopback until its test ends.
type Server struct {
	URL                   string
	Reads, Writes, Failed atomic.Int64 // request counts; Failed counts writes hit by FailWrites

	t       testing.TB
	backend *s3mem.Backend
	s3      http.Handler
	faults  atomic.Pointer[Faults]
}

// New starts a Server and sets the variables from its Env, so the test can't be parallel.
func New(t testing.TB) *Server {
	s := Start(t)
	for _, v := range s.Env() {
		name, value, _ := strings.Cut(v, "=")
		t.Setenv(name, value)
	}
	return s
}

// Start starts a Server for other processes, which must be given its Env.
func Start(t testing.TB) *Server {
	s := &Server{t: t, backend: s3mem.New()}
	s.check(s.backend.CreateBucket(Bucket))
	s.s3 = gofakes3.New(s.backend).Server()
	s.Set(Faults{})
	server := httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(server.Close)
	s.URL = server.URL
	return s
}

// Env returns environment variables that point a client at this server and keep it away from AWS,
// the user's credentials and the metadata service.
func (s *Server) Env() []string {
	return []string{"AWS_ENDPOINT_URL_S3=" + s.URL, "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_SESSION_TOKEN=",
		"AWS_REGION=", "AWS_DEFAULT_REGION=", "AWS_ENDPOINT_URL_STS=" + s.URL, "AWS_ACCESS_KEY=", "AWS_SECRET_KEY=", "AWS_PROFILE=", "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull, "AWS_CONFIG_FILE=" + os.DevNull,
		"AWS_EC2_METADATA_DISABLED=true", "AWS_EC2_METADATA_SERVICE_ENDPOINT=" + s.URL, "AWS_WEB_IDENTITY_TOKEN_FILE=",
		"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=", "AWS_CONTAINER_CREDENTIALS_FULL_URI="}
}

// At returns the location of an object on this server.
func (s *Server) At(key string) core.BucketObject {
	return core.BucketObject{Bucket: Bucket, Key: key, Endpoint: s.URL}
}

// Set replaces the faults. They never affect Get, Put or Delete.
func (s *Server) Set(f Faults) { s.faults.Store(&f) }

// Get returns an object's contents, or nil if it does not exist.
func (s *Server) Get(key string) []byte {
	o, err := s.backend.GetObject(Bucket, key, nil)
	if err != nil {
		return nil
	}
	defer o.Contents.Close()
	body, err := io.ReadAll(o.Contents)
	s.check(err)
	return body
}

func (s *Server) Put(key string, body []byte) {
	meta := map[string]string{"Last-Modified": time.Now().UTC().Format(http.TimeFormat)}
	_, err := s.backend.PutObject(Bucket, key, meta, bytes.NewReader(body), int64(len(body)), nil)
	s.check(err)
}

func (s *Server) Delete(key string) {
	_, err := s.backend.DeleteObject(Bucket, key)
	s.check(err)
}

func (s *Server) check(err error) {
	if err != nil {
		s.t.Errorf("backend of the test S3 server failed: %v", err)
	}
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	f := s.faults.Load()
	write := r.Method == http.MethodPut
	if write {
		s.Writes.Add(1)
	} else {
		s.Reads.Add(1)
	}
	if f.IgnoreConditions {
		r.Header.Del("If-Match")
		r.Header.Del("If-None-Match")
	}
	switch {
	case f.Down:
		panic(http.ErrAbortHandler)
	case f.Silent:
		// net/http detects a disconnect only after the body has been read.
		io.Copy(io.Discard, r.Body)
		select {
		case <-r.Context().Done():
		case <-s.t.Context().Done():
		}
		panic(http.ErrAbortHandler)
	case write && f.ReadOnly, !f.Public && r.Header.Get("Authorization") == "":
		w.WriteHeader(http.StatusForbidden)
	case write && f.RefuseConditions && r.Header.Get("If-Match")+r.Header.Get("If-None-Match") != "":
		w.WriteHeader(http.StatusNotImplemented)
	case write && f.BareETags && strings.HasPrefix(r.Header.Get("If-Match"), `"`):
		w.WriteHeader(http.StatusPreconditionFailed)
	case write && rand.Float64() < f.FailWrites:
		if s.Failed.Add(1)%2 == 0 {
			s.s3.ServeHTTP(httptest.NewRecorder(), r)
		}
		w.WriteHeader(http.StatusInternalServerError)
	default:
		s.s3.ServeHTTP(w, r)
	}
}
