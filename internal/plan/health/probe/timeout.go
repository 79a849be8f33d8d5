package probe

import (
	"errors"
	"net"
)

// timedOut reports whether err is a network timeout. The connection's deadline may expire just
// before the context's, and that must not be mistaken for a response.
func timedOut(err error) bool {
	e, ok := errors.AsType[net.Error](err)
	return ok && e.Timeout()
}
