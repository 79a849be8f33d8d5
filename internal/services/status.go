package services

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

var errNoSupervisor = errors.New("the supervisor, which keeps services running, is not responding; see the log")

func (s *Services) configured() []core.Service {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wanted
}

// Known returns the last reported status of each service, without querying the supervisor.
func (s *Services) Known() []core.ServiceStatus {
	all := s.States()
	s.mu.Lock()
	defer s.mu.Unlock()
	return mergeStatuses(s.statuses(all))
}

// List queries the supervisor for the status of each service, including the fields that are
// computed on demand.
func (s *Services) List(ctx context.Context) ([]core.ServiceStatus, error) {
	client := s.Client()
	if client == nil {
		if len(s.configured()) > 0 {
			return nil, errNoSupervisor
		}
		return nil, nil
	}
	all, err := client.Status(ctx)
	if err == nil && len(all) == 0 && len(s.configured()) > 0 { // a new supervisor, which is still stopping orphans
		return s.Known(), nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	all = slices.DeleteFunc(all, func(status protocol.Status) bool { return s.blocked[status.ID] })
	for id := range s.blocked {
		all = append(all, s.states[id])
	}
	return mergeStatuses(s.statuses(all)), err
}

// Control sends a command to a service. what is "wake", "sleep", "stop" or "restart".
func (s *Services) Control(ctx context.Context, id core.ServiceID, what string) error {
	client := s.Client()
	if client == nil {
		return s.missing(id)
	}
	ask := map[string]func(context.Context, ...core.ServiceID) error{"wake": client.Wake, "sleep": client.Sleep, "stop": client.Stop, "restart": client.Restart}[what]
	err := ask(ctx, s.commandTargets(id, what)...)
	if errors.Is(err, protocol.ErrUnknown) {
		return s.missing(id)
	}
	return err
}

// Logs copies the last lines of a service's output. With follow, it keeps copying new output until
// ctx is done or the service is removed.
func (s *Services) Logs(ctx context.Context, id core.ServiceID, lines int, follow bool, to io.Writer) error {
	client := s.Client()
	if client == nil {
		return s.missing(id)
	}
	if all := s.instances(id); len(all) > 0 {
		return mergeLogs(ctx, all, to, func(ctx context.Context, one core.ServiceID, to io.Writer) error {
			return client.Logs(ctx, one, lines, follow, to)
		})
	}
	return client.Logs(ctx, id, lines, follow, to)
}

// missing returns the error for a service that the supervisor cannot be queried about.
func (s *Services) missing(id core.ServiceID) error {
	s.mu.Lock()
	blocked := s.blocked[id]
	problem := s.states[id].Problem
	s.mu.Unlock()
	if blocked {
		return errors.New(problem)
	}
	for _, w := range s.configured() {
		if name, _ := serviceOf(w.ID); name == id {
			return errNoSupervisor
		}
	}
	return &core.ChangeError{Code: core.CodeNoService, Text: fmt.Sprintf("there is no service %q", id)}
}

// statuses converts the supervisor's statuses. The caller holds s.mu.
func (s *Services) statuses(all []protocol.Status) (list []core.ServiceStatus) {
	at := func(t time.Time) *time.Time {
		if t.IsZero() {
			return nil
		}
		return &t
	}
	for i := range all {
		wokenBy := s.wokenBy(&all[i])
		s := &all[i]
		list = append(list, core.ServiceStatus{ID: s.ID, State: string(s.State), Since: s.Since, Starts: s.Starts, Wakes: s.Wakes, Started: at(s.Started),
			Woken: at(s.Woken), WakeSeconds: s.Took.Seconds(), Problem: cmp.Or(s.Problem, s.RepeatedCrashes()), Refusing: s.Refusing, Relayed: s.Relayed, Address: s.Address,
			Port: cmp.Or(s.ContainerPort, s.Port), WokenBy: wokenBy, KeptUpBy: s.KeptUpBy, Connections: s.Connections, Instances: s.Instances, Processes: s.Processes, CPUSeconds: s.CPU.Seconds(), Memory: s.Memory,
			Crashes: s.Crashes, Crashed: at(s.Crashed), Crash: s.Crash, Killed: s.Killed, Deploying: s.Deploying, DeployError: s.DeployError, InstanceLimit: s.InstanceLimit})
	}
	return list
}
