// Package bucket reads and updates one small object in S3 or an S3-compatible store. It treats the
// object as opaque bytes. Every call has a timeout.
//
// If the store supports conditional writes, no Update overwrites another. In other stores the last
// of two concurrent writers wins and neither notices, so writers must repeat their updates.
package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"roost/internal/core"
)

const (
	// MaxSize is the maximum size of an object in bytes.
	MaxSize = 1 << 20
	// callTimeout is the timeout for a whole Read or Update, including all its requests.
	callTimeout = 15 * time.Second
	// maxAttempts is the maximum number of attempts that Update makes when it conflicts with other
	// writers. The maximum backoff grows by conflictPause with each attempt.
	maxAttempts   = 10
	conflictPause = 50 * time.Millisecond
)

// Object is one object in a bucket. It is safe for concurrent use and keeps no connection open.
type Object struct {
	at      core.BucketObject
	options minio.Options
	client  atomic.Pointer[minio.Core]
	// anyRegion is a client that looks up the bucket's region. It replaces client if the region
	// from the environment turns out to be wrong. It is nil if no such fallback is needed.
	anyRegion *minio.Core
	// bareETag is set once the store has rejected a correct but quoted ETag, as Ceph and
	// DigitalOcean Spaces do.
	bareETag atomic.Bool
}

// New returns an Object without sending a request. Credentials come from the environment, from
// ~/.aws, or from the role of the pod, container or machine.
func New(at core.BucketObject) (*Object, error) {
	endpoint, err := url.Parse(cmp.Or(at.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com"))
	if err != nil || (endpoint.Scheme != "http" && endpoint.Scheme != "https") || len(endpoint.Path) > 1 {
		return nil, fmt.Errorf("%s: the endpoint ($AWS_ENDPOINT_URL_S3 or $AWS_ENDPOINT_URL) must have the form https://host:port", at)
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, DisableCompression: true, TLSHandshakeTimeout: callTimeout}
	options := minio.Options{Creds: credentials.New(&chain{}), Secure: endpoint.Scheme == "https",
		Region: at.Region, Transport: transport, MaxRetries: 2} // the retry goes to the region named in the first response
	o := &Object{at: at, options: options}
	client, err := minio.NewCore(endpoint.Host, &options)
	if err == nil && at.Region == "" && environmentRegion() != "" {
		o.anyRegion = client
		options.Region = environmentRegion()
		client, err = minio.NewCore(endpoint.Host, &options)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", at, err)
	}
	o.client.Store(client)
	return o, nil
}

// Read returns the object's contents, or nil and no error if the object does not exist.
func (o *Object) Read(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, _, err := o.get(ctx)
	return body, o.explain("read", err)
}

// Update calls change with the object's contents, nil if it does not exist, and writes the result.
// If another writer modified the object in between, change is called again. Nothing is written if
// change returns the same bytes or an error. The write may have succeeded even if Update returns an
// error.
func (o *Object) Update(ctx context.Context, change func(old []byte) ([]byte, error)) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	refused := "" // ETag used in the last rejected write
	for attempt := 1; ; attempt++ {
		old, etag, err := o.get(ctx)
		if err != nil {
			return o.explain("read", err)
		}
		if etag != "" && etag == refused { // rejected although the object is unchanged
			o.bareETag.Store(!o.bareETag.Load())
		}
		refused = etag
		body, err := change(old)
		if err != nil || bytes.Equal(body, old) {
			return err
		}
		err = o.put(ctx, body, o.unchanged(old != nil, etag))
		if minio.ToErrorResponse(err).StatusCode == http.StatusNotImplemented { // the store has no conditional writes
			err = o.put(ctx, body, minio.PutObjectOptions{})
		}
		if !isConflict(err) || attempt == maxAttempts {
			return o.explain("write", err)
		}
		select {
		case <-ctx.Done():
			return o.explain("write", ctx.Err())
		case <-time.After(rand.N(time.Duration(attempt) * conflictPause)):
		}
	}
}

// Public reports whether the object can be read without credentials.
func (o *Object) Public(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	options := o.options
	options.Creds = credentials.NewStatic("", "", "", credentials.SignatureAnonymous)
	// If this fails, the new client looks up the region itself.
	options.Region, _ = o.client.Load().GetBucketLocation(ctx, o.at.Bucket)
	client, err := minio.New(o.client.Load().EndpointURL().Host, &options)
	if err == nil {
		_, err = client.StatObject(ctx, o.at.Bucket, o.at.Key, minio.StatObjectOptions{})
	}
	return err == nil
}

// get returns the object and its ETag. The body is nil if there is no such object.
func (o *Object) get(ctx context.Context) (body []byte, etag string, err error) {
	client := o.client.Load()
	r, info, _, err := client.GetObject(ctx, o.at.Bucket, o.at.Key, minio.GetObjectOptions{})
	switch response := minio.ToErrorResponse(err); {
	case response.Code == minio.NoSuchKey:
		return nil, "", nil
	case o.anyRegion != nil && client != o.anyRegion && (response.StatusCode == http.StatusMovedPermanently || response.StatusCode == http.StatusBadRequest):
		o.client.Store(o.anyRegion)
		return o.get(ctx)
	case err != nil:
		return nil, "", err
	}
	defer r.Close()
	if body, err = io.ReadAll(io.LimitReader(r, MaxSize+1)); err != nil {
		return nil, "", err
	}
	if len(body) > MaxSize {
		return nil, "", errTooLarge
	}
	return body, info.ETag, nil
}

// unchanged returns options that make a write conditional on the object being as get found it.
func (o *Object) unchanged(exists bool, etag string) (options minio.PutObjectOptions) {
	if !exists {
		options.SetMatchETagExcept("*")
		return options
	}
	options.SetMatchETag(etag)
	if o.bareETag.Load() {
		options.Header()["If-Match"][0] = etag // minio always adds quotes, but Header shares this slice with options
	}
	return options
}

var errTooLarge = fmt.Errorf("object is larger than %d bytes", MaxSize)

func (o *Object) put(ctx context.Context, body []byte, options minio.PutObjectOptions) error {
	if len(body) > MaxSize {
		return errTooLarge
	}
	options.DisableContentSha256 = true // sign the body as a whole, not in chunks
	short := md5.Sum(body)
	long := sha256.Sum256(body)
	// A Buffer can't seek, so minio does not retry the write. To retry, v7.4.1 rewinds a body that
	// net/http may still be reading.
	_, err := o.client.Load().PutObject(ctx, o.at.Bucket, o.at.Key, bytes.NewBuffer(body), int64(len(body)),
		base64.StdEncoding.EncodeToString(short[:]), hex.EncodeToString(long[:]), options)
	return err
}

// isConflict reports whether the object was written or deleted since it was read.
func isConflict(err error) bool {
	r := minio.ToErrorResponse(err)
	return r.StatusCode == http.StatusPreconditionFailed || r.StatusCode == http.StatusConflict || r.Code == minio.NoSuchKey
}

func (o *Object) explain(verb string, err error) error {
	switch r := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("no response from %s: %w", o.client.Load().EndpointURL().Host, context.DeadlineExceeded)
	case r.Code == minio.AccessDenied && verb == "read":
		err = errors.New("access is denied: s3:GetObject is required, and s3:ListBucket until the object exists")
	case r.Code == minio.AccessDenied:
		err = errors.New("access is denied: s3:PutObject is required")
	case r.StatusCode != 0:
		err = fmt.Errorf("status %d: %.200q", r.StatusCode, r.Error())
	}
	return fmt.Errorf("%s %s: %w", verb, o.at, err)
}
