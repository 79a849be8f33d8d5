package bucket

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// roleTimeout is the timeout for fetching a role's credentials. Outside a cloud the request is
// never answered.
const roleTimeout = 3 * time.Second

// chain looks for credentials in the same places as AWS's tools. minio's own chain discards all
// errors and continues with unsigned requests, and it ignores both environment variables for the
// metadata service.
type chain struct {
	found credentials.Provider
}

func (c *chain) IsExpired() bool { return c.found == nil || c.found.IsExpired() }

func (c *chain) Retrieve() (credentials.Value, error) { return c.RetrieveWithCredContext(nil) }

func (c *chain) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	c.found = nil
	why := ""
	for _, p := range providers() {
		v, err := p.RetrieveWithCredContext(cc)
		if err == nil && v.AccessKeyID != "" && v.SecretAccessKey != "" {
			c.found = p
			return v, nil
		}
		// Do not fall back: other credentials would have different permissions.
		if _, isRole := p.(*assumedRole); isRole {
			return credentials.Value{}, err
		}
		if _, isFile := p.(*credentials.FileAWSCredentials); isFile && err != nil && !errors.Is(err, fs.ErrNotExist) {
			why += "; the profile in ~/.aws can't be used" // err may quote a line with a secret
		} else if !isFile && err != nil {
			why += fmt.Sprintf("; get role credentials: %v", err)
		}
	}
	return credentials.Value{}, errors.New("no credentials: set $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY, or give the machine a role" + why)
}

func providers() []credentials.Provider {
	all := []credentials.Provider{&credentials.EnvAWS{}, profileProvider(cmp.Or(os.Getenv("AWS_PROFILE"), "default"), 0)}
	if role := machineRole(); role != nil {
		return append(all, role)
	}
	return all
}

// machineRole returns a provider for the role of the pod, container or machine, or nil if the
// metadata service is disabled.
func machineRole() credentials.Provider {
	transport := &http.Transport{DisableKeepAlives: true}
	role := &credentials.IAM{Client: &http.Client{Transport: transport, Timeout: roleTimeout}}
	switch {
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		transport.Proxy = http.ProxyFromEnvironment // the other credential services are link-local
	case os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "", os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nil
	default:
		role.Endpoint = strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
	}
	return role
}
