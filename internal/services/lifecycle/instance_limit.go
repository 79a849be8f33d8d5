package lifecycle

import (
	"fmt"

	"roost/internal/format/dockerrun"
)

// InstanceLimit explains why a relayed service has only one instance although its configuration
// allows more, and gives the remedy. It returns "" for other services.
func (m *Machine) InstanceLimit() string {
	if m.Relayed == "" || !allowsSeveral(&m.Service) {
		return ""
	}
	cause := fmt.Sprintf("each would bind port %d of this host", m.Service.Port)
	var remedy string
	switch container, _ := dockerrun.Parse(m.Service.Command); {
	case container == nil:
		remedy = "fix the cause of the failed handover, or define several services with different ports"
	case container.HostNetwork() && m.Pooled():
		remedy = `remove "--network host"`
	case container.HostNetwork():
		remedy = `remove "--network host", and put the service behind a pool`
	case m.Pooled(): // each instance has its own listener and its own published port
		return ""
	default:
		cause = "its listener forwards to a single published port"
		remedy = "put the service behind a pool"
	}
	return fmt.Sprintf(`can run only one instance although "instances" allows more, because %s; to run more, %s`, cause, remedy)
}
