package services

import "path/filepath"

// These environment variables pass the supervisor's location to the new process in an upgrade,
// whose own configuration may name a different location or none.
const (
	dirVariable       = "ROOST_SERVICES"
	temporaryVariable = "ROOST_SERVICES_TEMPORARY"
)

// Environment returns the variables to pass to this process's successor in an upgrade.
func (s *Services) Environment() []string {
	if s.Client() == nil {
		return nil
	}
	return []string{dirVariable + "=" + filepath.Dir(s.socket), temporaryVariable + "=" + s.temporary}
}

// use sets the supervisor's directory, and the temporary directory to remove at shutdown.
func (s *Services) use(dir, temporary string) {
	s.socket = filepath.Join(dir, "services.sock")
	s.dir = filepath.Join(dir, "services")
	s.temporary = temporary
}
