package services

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// claim takes a file lock that keeps other balancers from using our supervisor, because each
// balancer would stop the other's services. A process started by an upgrade shares the lock with
// the process that it replaces.
func (s *Services) claim() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.claimed != nil {
		return nil
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(s.dir, "balancer.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	if !s.inherited {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	}
	if err == nil {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
	}
	if err != nil {
		f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return fmt.Errorf("another balancer manages the services in %s; give this balancer its own state directory", filepath.Dir(s.dir))
		}
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	s.claimed = f
	return nil
}

func (s *Services) unclaim() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.claimed != nil {
		s.claimed.Close()
		s.claimed = nil
	}
}
