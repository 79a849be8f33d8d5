package supervisor

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"strconv"
	"strings"
	"syscall"

	"roost/internal/core"
	"roost/internal/services/launch"
)

const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// identity returns the credential and environment for a service's program. The credential is nil if
// the program runs as our own user.
func identity(s core.Service) (*syscall.Credential, []string, error) {
	name, group, hasGroup := strings.Cut(s.User, ":")
	account, err := lookUp(name)
	if err != nil {
		return nil, nil, err
	}
	uid, _ := strconv.ParseUint(account.Uid, 10, 32)
	gid, _ := strconv.ParseUint(account.Gid, 10, 32)
	credential := &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	if hasGroup {
		if g, err := user.LookupGroup(group); err == nil {
			group = g.Gid
		}
		gid, err := strconv.ParseUint(group, 10, 32)
		if err != nil {
			return nil, nil, fmt.Errorf("there is no group %q on this host", group)
		}
		credential.Gid = uint32(gid)
	} else if groups, err := account.GroupIds(); err == nil {
		for _, g := range groups {
			if n, err := strconv.ParseUint(g, 10, 32); err == nil {
				credential.Groups = append(credential.Groups, uint32(n))
			}
		}
	}
	if s.User == "" || (os.Geteuid() != 0 && int(credential.Uid) == os.Geteuid() && (!hasGroup || int(credential.Gid) == os.Getegid())) {
		credential = nil
	} else if os.Geteuid() != 0 {
		return nil, nil, fmt.Errorf(`only root can start a program as user %s; run Roost as root, or leave "user" out`, s.User)
	}

	path := os.Getenv("PATH")
	home := account.HomeDir
	if path == "" {
		path = defaultPath
	}
	if own := os.Getenv("HOME"); credential == nil && own != "" {
		home = own
	}
	environment := []string{"PATH=" + path}
	for _, v := range [][2]string{{"HOME", home}, {"USER", account.Username}, {"LOGNAME", account.Username}, {"LANG", os.Getenv("LANG")}, {"TZ", os.Getenv("TZ")}} {
		if v[1] != "" {
			environment = append(environment, v[0]+"="+v[1])
		}
	}
	return credential, with(environment, s.Environment), nil
}

// Check returns an error if a service's program is known in advance to be unable to start.
func Check(s core.Service) error {
	credential, environment, err := identity(s)
	if err != nil {
		return err
	}
	if _, err := parseContainer(s); err != nil {
		return err
	}
	return launch.Program{Command: s.Command, Dir: s.Dir, Environment: environment, Credential: credential}.Check()
}

// with adds the variables in more to environment, replacing any with the same name.
func with(environment, more []string) []string {
	for _, v := range more {
		name, _, _ := strings.Cut(v, "=")
		found := false
		for i := range environment {
			if strings.HasPrefix(environment[i], name+"=") {
				environment[i] = v
				found = true
			}
		}
		if !found {
			environment = append(environment, v)
		}
	}
	return environment
}

// lookUp finds a user by name or UID; "" means the current user. It accepts UIDs without a name,
// which are common in containers.
func lookUp(name string) (*user.User, error) {
	if name == "" {
		name = strconv.Itoa(os.Geteuid())
	}
	account, err := user.Lookup(name)
	if err == nil {
		return account, nil
	}
	if _, e := strconv.ParseUint(name, 10, 32); e != nil {
		if _, unknown := errors.AsType[user.UnknownUserError](err); unknown {
			return nil, fmt.Errorf("there is no user %q on this host", name)
		}
		return nil, err
	}
	if account, err = user.LookupId(name); err == nil {
		return account, nil
	}
	gid := name
	if name == strconv.Itoa(os.Geteuid()) {
		gid = strconv.Itoa(os.Getegid())
	}
	return &user.User{Uid: name, Gid: gid}, nil
}
