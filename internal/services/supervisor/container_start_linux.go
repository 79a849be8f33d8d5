package supervisor

import (
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"slices"

	"roost/internal/core"
	"roost/internal/format/dockerrun"
	"roost/internal/services/launch"
)

// parseContainer returns a service's container command, or nil if it runs no container. It returns
// an error if the command cannot work.
func parseContainer(s core.Service) (*dockerrun.Command, error) {
	run, err := dockerrun.Parse(s.Command)
	if run == nil {
		return nil, err
	}
	for _, address := range s.Listeners {
		if err := run.CheckListener(address); err != nil {
			return nil, err
		}
	}
	if why := run.Obstacle(); why != "" {
		if _, err := run.Publish(s.Port); err != nil {
			return nil, unreachable(why, err)
		}
	}
	return run, nil
}

func unreachable(obstacle string, err error) error {
	return fmt.Errorf("the container cannot take over the listener, because %s, and %w", obstacle, err)
}

// contain adjusts what for starting a container. It leaves other programs unchanged. It returns
// launch.ErrNoHandover if the container must be started again with a published port.
func (i *instance) contain(p *program, what *launch.Program) error {
	run, err := parseContainer(i.machine.Service)
	if run == nil {
		return err
	}
	mark := p.group.Environment()
	p.group.docker = true
	what.Group = nil
	what.Environment = slices.DeleteFunc(what.Environment, func(v string) bool { return v == mark })
	if what.Credential == nil {
		what.Environment = with(dockerVariables(), what.Environment)
	}
	e := newContainerEngine(run.Engine, what, i.service.sup.groupName(i.name()))
	var options []string
	if what.Listener == nil {
		options, err = publishOptions(run, p, what.Port)
		p.group.published = &published{HostNetwork: run.HostNetwork(), OwnKernel: run.OwnKernel()}
	} else if err = i.checkHandover(run, p, *e); err == nil {
		options, err = i.startAgent(p, *what, run.Podman)
	}
	if err != nil {
		return err
	}
	e.service = i.service
	p.group.engine = e
	what.Command = run.With(append(options, "--label", e.Label)...)
	what.Listener = nil // the command itself binds nothing
	what.Bound = nil
	return nil
}

func publishOptions(run *dockerrun.Command, p *program, port uint16) ([]string, error) {
	if run.HostNetwork() && port == p.address.port() {
		return nil, fmt.Errorf(`its port %d is also the listener's; remove "--network host", or give the listener another port`, port)
	}
	return run.Publish(port)
}

// checkHandover returns an error if the container could not take over our listener. Finding that
// out after the start would run the program twice.
func (i *instance) checkHandover(run *dockerrun.Command, p *program, e containerEngine) error {
	s := i.service
	why := run.Obstacle()
	asked := fmt.Sprint(e.Command, e.Environment, e.Credential)
	if s.capableEngine != asked {
		obstacle, err := e.obstacle(run.Podman)
		switch {
		case errors.Is(err, errRemote):
			return err
		case err != nil: // if the engine is down, the service's command reports that
		case obstacle == "":
			s.capableEngine = asked
		default:
			why = obstacle
		}
	}
	if why == "" {
		return nil
	}
	if _, err := publishOptions(run, p, i.machine.Service.Port); err != nil {
		return unreachable(why, err)
	}
	return noHandover(why)
}

func noHandover(why string) error { return fmt.Errorf("%w: %s", launch.ErrNoHandover, why) }

// startAgent starts the agent of p, and returns the options that connect a container to it.
func (i *instance) startAgent(p *program, what launch.Program, podman bool) ([]string, error) {
	a := &agent{instance: i, program: p, what: what}
	dir := filepath.Dir(i.service.sup.o.Socket)
	if what.Credential != nil {
		dir = "/run" // the service's user cannot access our directory
	}
	mark := p.group.Environment()
	h := fnv.New32a()
	h.Write([]byte(mark))
	a.path = filepath.Join(dir, fmt.Sprintf("c-%08x", h.Sum32())) // socket paths must be short
	if err := a.open(podman); err != nil {
		return nil, fmt.Errorf("prepare container: %w", err)
	}
	p.group.agent = a
	a.begin()
	return []string{"--security-opt", "seccomp=" + a.path + ".json", "--env", mark}, nil
}

// dockerVariables returns the variables in our environment that the docker command uses to find its
// daemon.
func dockerVariables() (found []string) {
	for _, name := range []string{"DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS"} {
		if value, ok := os.LookupEnv(name); ok {
			found = append(found, name+"="+value)
		}
	}
	return found
}
