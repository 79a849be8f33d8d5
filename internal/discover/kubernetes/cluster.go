package kubernetes

import (
	"cmp"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/discover/rest"
	"roost/internal/format/pki"
	"roost/internal/format/textfile"
)

// cluster returns the API server and the default namespace. It uses the pod's service account,
// unless Roost runs outside a pod or KUBECONFIG is set.
func (s *Source) cluster() (server rest.Server, namespace string, err error) {
	host := s.env("KUBERNETES_SERVICE_HOST")
	if host == "" || s.env("KUBECONFIG") != "" {
		return s.kubeconfig()
	}
	token, err := os.ReadFile(filepath.Join(s.pod, "token"))
	if err == nil {
		server.TLS, err = rest.TLSFiles(filepath.Join(s.pod, "ca.crt"), "", "")
	}
	if err != nil {
		return server, "", fmt.Errorf("read the pod's service account: %w; automountServiceAccountToken must not be false", err)
	}
	s.authority, _ = os.ReadFile(filepath.Join(s.pod, "ca.crt"))
	text, _ := os.ReadFile(filepath.Join(s.pod, "namespace"))
	server.URL = "https://" + net.JoinHostPort(host, cmp.Or(s.env("KUBERNETES_SERVICE_PORT"), "443"))
	server.Header = bearer(string(token))
	return server, cmp.Or(strings.TrimSpace(string(text)), "default"), nil
}

func bearer(token string) http.Header {
	return http.Header{"Authorization": {"Bearer " + strings.TrimSpace(token)}}
}

// kubeconfig holds the relevant fields of kubectl's configuration file.
type kubeconfig struct {
	Current  string         `yaml:"current-context"`
	Contexts []named[place] `yaml:"contexts"`
	Clusters []named[api]   `yaml:"clusters"`
	Users    []named[user]  `yaml:"users"`
}

// named is an entry of a kubeconfig list. Each list stores its payload under a different key.
type named[T any] struct {
	Name    string `yaml:"name"`
	Context T      `yaml:"context"`
	Cluster T      `yaml:"cluster"`
	User    T      `yaml:"user"`
}

type place struct {
	Cluster   string `yaml:"cluster"`
	User      string `yaml:"user"`
	Namespace string `yaml:"namespace"`
}

type api struct {
	Server     string `yaml:"server"`
	CA         string `yaml:"certificate-authority"`
	CAData     string `yaml:"certificate-authority-data"`
	ServerName string `yaml:"tls-server-name"`
	Insecure   bool   `yaml:"insecure-skip-tls-verify"`
}

type user struct {
	Token     string `yaml:"token"`
	TokenFile string `yaml:"tokenFile"`
	Cert      string `yaml:"client-certificate"`
	CertData  string `yaml:"client-certificate-data"`
	Key       string `yaml:"client-key"`
	KeyData   string `yaml:"client-key-data"`
	Exec      any    `yaml:"exec"`
}

// find returns the entry with the given name, or a zero entry.
func find[T any](all []named[T], name string) (entry named[T]) {
	if i := slices.IndexFunc(all, func(e named[T]) bool { return e.Name == name }); i >= 0 {
		return all[i]
	}
	return entry
}

// readKubeconfig merges files as kubectl does: the first file with an entry wins, and missing files
// are skipped. Relative paths in the files are made absolute.
func readKubeconfig(files []string) (merged kubeconfig, err error) {
	var missing error
	found := false
	for _, file := range files {
		text, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			missing = cmp.Or(missing, err)
			continue
		}
		var c kubeconfig
		if err == nil {
			err = yaml.Unmarshal(text, &c)
		}
		if err != nil {
			return merged, fmt.Errorf("read %s: %w", file, err)
		}
		resolve := func(paths ...*string) {
			for _, path := range paths {
				if *path != "" && !filepath.IsAbs(*path) {
					*path = filepath.Join(filepath.Dir(file), *path)
				}
			}
		}
		for i := range c.Clusters {
			resolve(&c.Clusters[i].Cluster.CA)
		}
		for i := range c.Users {
			u := &c.Users[i].User
			resolve(&u.TokenFile, &u.Cert, &u.Key)
		}
		found = true
		merged.Current = cmp.Or(merged.Current, c.Current)
		merged.Contexts = append(merged.Contexts, c.Contexts...)
		merged.Clusters = append(merged.Clusters, c.Clusters...)
		merged.Users = append(merged.Users, c.Users...)
	}
	if !found {
		return merged, fmt.Errorf("find Kubernetes: %w; run Roost in a pod, or set KUBECONFIG", missing)
	}
	return merged, nil
}

// kubeconfig returns the API server and namespace of the current context.
func (s *Source) kubeconfig() (server rest.Server, namespace string, err error) {
	file := cmp.Or(s.env("KUBECONFIG"), filepath.Join(s.env("HOME"), ".kube/config"))
	c, err := readKubeconfig(filepath.SplitList(file))
	if err != nil {
		return server, "", err
	}
	in := find(c.Contexts, c.Current).Context
	at := find(c.Clusters, in.Cluster).Cluster
	account := find(c.Users, in.User).User
	if at.Server == "" {
		return server, "", fmt.Errorf("%s has no server for its current context %q; run 'kubectl config use-context NAME'", file, c.Current)
	}
	if account.Exec != nil {
		return server, "", fmt.Errorf("the user %s in %s gets its token from a credential plugin, which Roost does not run; choose a user with a token or a certificate", in.User, file)
	}
	server.URL = strings.TrimSuffix(at.Server, "/")
	server.TLS = &tls.Config{ServerName: at.ServerName, InsecureSkipVerify: at.Insecure}
	read := func(name, data string) []byte { // keeps the first error in err
		var found []byte
		var failed error
		switch {
		case data != "":
			found, failed = base64.StdEncoding.DecodeString(data)
		case name != "":
			found, failed = os.ReadFile(name)
		}
		err = cmp.Or(err, failed)
		return found
	}
	ca := read(at.CA, at.CAData)
	cert := read(account.Cert, account.CertData)
	key := read(account.Key, account.KeyData)
	token := read(account.TokenFile, "")
	if err != nil {
		return server, "", fmt.Errorf("read a file referenced by %s: %w", file, err)
	}
	if token, err = textfile.Decode(token); err != nil {
		return server, "", fmt.Errorf("read the tokenFile in %s: %w", file, err)
	}
	s.authority = textfile.Convert(ca)
	if len(ca) > 0 {
		if server.TLS.RootCAs, err = pki.CertPool(ca); err != nil {
			return server, "", fmt.Errorf("read the certificate-authority in %s: %w", file, err)
		}
	}
	if len(cert) > 0 {
		pair, certErr, keyErr := pki.KeyPair(cert, key)
		if certErr != nil {
			return server, "", fmt.Errorf("read the client-certificate in %s: %w", file, certErr)
		}
		if keyErr != nil {
			return server, "", fmt.Errorf("read the client-key in %s: %w", file, keyErr)
		}
		pki.SetClientCertificate(server.TLS, pair)
	}
	if secret := cmp.Or(account.Token, string(token)); secret != "" {
		server.Header = bearer(secret)
	}
	return server, cmp.Or(in.Namespace, "default"), nil
}
