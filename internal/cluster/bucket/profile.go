package bucket

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"
)

// maxRoles limits the length of a source_profile chain, which may contain a cycle.
const maxRoles = 5

func environmentRegion() string {
	return cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
}

// readProfile returns a profile's settings from the AWS config and credentials files.
func readProfile(name string) map[string]string {
	home, _ := os.UserHomeDir()
	settings := map[string]string{}
	read := func(variable, file string, sections ...string) {
		f, err := ini.Load(cmp.Or(os.Getenv(variable), filepath.Join(home, ".aws", file)))
		if err != nil { // credentials.FileAWSCredentials reports a broken file
			return
		}
		for _, section := range sections {
			maps.Copy(settings, f.Section(section).KeysHash())
		}
	}
	read("AWS_CONFIG_FILE", "config", name, "profile "+name)
	read("AWS_SHARED_CREDENTIALS_FILE", "credentials", name)
	return settings
}

// profileProvider returns the credentials provider for a profile. minio supports every kind of
// profile except those with role_arn.
func profileProvider(name string, depth int) credentials.Provider {
	settings := readProfile(name)
	if settings["role_arn"] == "" {
		return &credentials.FileAWSCredentials{Profile: name}
	}
	role := &assumedRole{profile: name, settings: settings}
	switch source := settings["source_profile"]; {
	case source == name:
		role.source = &credentials.FileAWSCredentials{Profile: name}
	case source != "" && depth < maxRoles:
		role.source = profileProvider(source, depth+1)
	case settings["credential_source"] == "Environment":
		role.source = &credentials.EnvAWS{}
	case settings["credential_source"] != "":
		role.source = machineRole()
	}
	return role
}

// assumedRole gets temporary credentials from STS.
type assumedRole struct {
	credentials.STSAssumeRole
	profile  string
	settings map[string]string
	source   credentials.Provider // nil if the profile has no usable source
}

func (r *assumedRole) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	var source credentials.Value
	if r.source != nil {
		source, _ = r.source.RetrieveWithCredContext(cc) // the error may quote a line with a secret
	}
	if source.AccessKeyID == "" {
		return source, fmt.Errorf("profile %s has a role_arn, but neither source_profile nor credential_source gives credentials for it", r.profile)
	}
	region := cmp.Or(environmentRegion(), r.settings["region"], "us-east-1")
	endpoint := "https://sts." + region + ".amazonaws.com"
	if strings.HasPrefix(region, "cn-") {
		endpoint += ".cn"
	}
	r.Client = &http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}, Timeout: callTimeout}
	r.STSEndpoint = cmp.Or(os.Getenv("AWS_ENDPOINT_URL_STS"), os.Getenv("AWS_ENDPOINT_URL"), endpoint)
	r.Options = credentials.STSAssumeRoleOptions{AccessKey: source.AccessKeyID, SecretKey: source.SecretAccessKey, SessionToken: source.SessionToken,
		Location: region, RoleARN: r.settings["role_arn"], RoleSessionName: cmp.Or(r.settings["role_session_name"], "roost"), ExternalID: r.settings["external_id"]}
	value, err := r.STSAssumeRole.RetrieveWithCredContext(cc)
	if err != nil {
		return value, fmt.Errorf("assume the role of profile %s: %w", r.profile, err)
	}
	return value, nil
}
