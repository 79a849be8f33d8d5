//go:build !linux

package services

import (
	"errors"
	"net"

	"roost/internal/services/supervisor/protocol"
)

func newListener([]protocol.Listener, func(net.Conn)) (net.Listener, error) {
	return nil, errors.New("services need Linux")
}
