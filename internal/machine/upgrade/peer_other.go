//go:build !linux && !darwin

package upgrade

import "errors"

func peerPID(int) (int, error) { return 0, errors.ErrUnsupported }
