// Package kubernetes discovers nodes in the EndpointSlices of a Kubernetes Service.
//
// No change is missed: an interrupted watch resumes from its last event, and after 410 Gone the
// slices are listed again.
package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/discover/nodelist"
	"roost/internal/discover/rest"
)

const (
	listTimeout = 10 * time.Second
	// watchTime is the server-side timeout of a watch. watchLimit is the client-side timeout, in
	// case the connection is dead.
	watchTime  = 4 * time.Minute
	watchLimit = watchTime + 10*time.Second
	// listAgain is how long watches keep a list up to date before it is fetched again, with a
	// freshly read token. A token remains valid for at least 12 minutes, because it is rotated when
	// a fifth of its hour is left.
	listAgain = 10 * time.Minute
	// gap is the minimum time between watches, in case the server closes them immediately.
	gap = time.Second
)

// Source discovers the endpoints of one Kubernetes Service.
type Source struct {
	conf  core.NodeSource
	env   func(name string) string
	pod   string        // directory of the service account
	limit time.Duration // watchLimit, except in tests

	authority []byte // the cluster's CA certificates, which identify it
	inUse     port   // the port that was chosen last, if none is configured

	// versions holds the resource version of each slice in the last answer, and version that of the
	// list or event which produced them.
	versions map[string]string
	version  uint64
}

// New returns a source that queries the cluster that this pod runs in, or else the one in
// KUBECONFIG.
func New(conf core.NodeSource) *Source {
	return &Source{conf: conf, env: os.Getenv, pod: "/var/run/secrets/kubernetes.io/serviceaccount", limit: watchLimit}
}

// slice holds the relevant fields of an EndpointSlice (discovery.k8s.io/v1).
type slice struct {
	Metadata struct {
		Name            string `json:"name"`
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	AddressType string `json:"addressType"`
	Endpoints   []struct {
		Addresses []string `json:"addresses"`
		Hostname  string   `json:"hostname"`
		Zone      string   `json:"zone"`
		TargetRef struct {
			Name string `json:"name"`
		} `json:"targetRef"`
		Conditions struct {
			Ready       *bool `json:"ready"` // nil means true
			Serving     *bool `json:"serving"`
			Terminating *bool `json:"terminating"`
		} `json:"conditions"`
	} `json:"endpoints"`
	Ports []port `json:"ports"`
}

type port struct {
	Name     string `json:"name"`
	Port     int    `json:"port"`
	Protocol string `json:"protocol"`
}

// errGone means that the slices must be listed again, for example because the server no longer has
// the events since the last list.
var errGone = errors.New("the list's resource version has expired")

// Follow lists the slices and watches them.
func (s *Source) Follow(ctx context.Context, onAnswer func(nodelist.Answer)) error {
	for {
		// A pod's token is rotated every hour, so reload the credentials for each list.
		server, namespace, err := s.cluster()
		if err != nil {
			return err
		}
		if err = s.follow(ctx, rest.New(server), namespace, onAnswer); !errors.Is(err, errGone) {
			return s.explain(server, err)
		}
		select {
		case <-time.After(gap):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// follow lists the slices once, and then watches them until an error occurs or listAgain has
// passed.
func (s *Source) follow(ctx context.Context, client *rest.Client, namespace string, onAnswer func(nodelist.Answer)) error {
	defer client.Close()
	service := s.conf.Name
	if before, after, ok := strings.Cut(service, "/"); ok {
		namespace, service = before, after
	}
	path := "/apis/discovery.k8s.io/v1/namespaces/" + url.PathEscape(namespace) + "/endpointslices?"
	query := url.Values{"labelSelector": {"kubernetes.io/service-name=" + service}}
	var list struct {
		Metadata struct {
			ResourceVersion string `json:"resourceVersion"`
		} `json:"metadata"`
		Items []slice `json:"items"`
	}
	if _, err := client.Get(ctx, path+query.Encode(), listTimeout, &list); err != nil {
		return err
	}
	slices := map[string]slice{}
	for _, item := range list.Items {
		slices[item.Metadata.Name] = item
	}
	version := list.Metadata.ResourceVersion
	scope := fmt.Sprintf("%s/%x", namespace, crc32.ChecksumIEEE(bytes.TrimSpace(s.authority)))
	report := func() {
		a := s.answer(slices)
		a.Scope = scope
		a.Version = s.versionOf(slices, version)
		onAnswer(a)
	}
	report()
	query.Set("watch", "1")
	query.Set("allowWatchBookmarks", "true")
	query.Set("timeoutSeconds", strconv.Itoa(int(watchTime.Seconds())))
	for watched := time.Duration(0); watched < listAgain; {
		began := time.Now()
		open := false
		query.Set("resourceVersion", version)
		err := client.Stream(ctx, path+query.Encode(), s.limit, func() { open = true }, func(text json.RawMessage) error {
			var event struct {
				Type   string          `json:"type"`
				Object json.RawMessage `json:"object"`
			}
			if err := json.Unmarshal(text, &event); err != nil {
				return err
			}
			if event.Type == "ERROR" {
				return watchError(event.Object)
			}
			var item slice
			if err := json.Unmarshal(event.Object, &item); err != nil {
				return err
			}
			switch version = item.Metadata.ResourceVersion; event.Type {
			case "ADDED", "MODIFIED":
				slices[item.Metadata.Name] = item
			case "DELETED":
				delete(slices, item.Metadata.Name)
			default: // BOOKMARK
				return nil
			}
			report()
			return nil
		})
		// If the watch never opened, the server may be hung. The next list will detect that.
		if rest.HasStatus(err, http.StatusGone) || (err == nil && !open) {
			err = errGone
		}
		if err != nil {
			return err
		}
		select {
		case <-time.After(gap - time.Since(began)):
		case <-ctx.Done():
			return ctx.Err()
		}
		watched += time.Since(began)
	}
	return errGone
}

// versionOf returns the version of an answer, given the resource version of its list or event. It
// stays the same while the slices do, so that a repeated list causes no work. It is 0 if the
// server's resource versions are not numbers.
func (s *Source) versionOf(all map[string]slice, resourceVersion string) uint64 {
	versions := make(map[string]string, len(all))
	for name, sl := range all {
		versions[name] = sl.Metadata.ResourceVersion
	}
	if len(all) == 0 || !maps.Equal(versions, s.versions) {
		s.versions = versions
		s.version, _ = strconv.ParseUint(resourceVersion, 10, 64)
	}
	return s.version
}

// watchError converts the Status object that ends a watch to an error.
func watchError(object json.RawMessage) error {
	var status struct {
		Code    int    `json:"code"`
		Message string `json:"message"`
	}
	if err := json.Unmarshal(object, &status); err != nil {
		return err
	}
	if status.Code == http.StatusGone {
		return errGone
	}
	return &rest.StatusError{Code: status.Code, Text: status.Message}
}

func (s *Source) explain(server rest.Server, err error) error {
	err = fmt.Errorf("query Kubernetes at %s: %w", server.URL, err)
	if rest.HasStatus(err, http.StatusForbidden) {
		return fmt.Errorf("%w; give the account a Role with the verbs list and watch for endpointslices in discovery.k8s.io", err)
	}
	return err
}
