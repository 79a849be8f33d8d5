package inplace

// This file compares the protection of connections to nodes.

import "roost/internal/core"

// liftedOfPools names a TLS setting that a pool of now has lost.
func liftedOfPools(was, now []core.Pool) string {
	before := map[core.PoolID]*core.NodeTLS{}
	for i := range was {
		if t := was[i].Settings.TLS; t != nil {
			before[was[i].ID] = t
		}
	}
	for i := range now {
		p := &now[i]
		if lifted := liftedOfNodeTLS(before[p.ID], p.Settings.TLS); lifted != "" {
			return lifted + " of pool " + string(p.ID)
		}
	}
	return ""
}

// liftedOfNodeTLS names a protection of was that now lacks. Another CA is not one, so that its file can be renewed.
func liftedOfNodeTLS(was, now *core.NodeTLS) string {
	switch {
	case was == nil:
		return ""
	case now == nil:
		return "the TLS"
	case now.Insecure && !was.Insecure:
		return "the tls.verify"
	case was.CA != nil && now.CA == nil:
		return "the tls.ca"
	case now.MinVersion < was.MinVersion:
		return "the tls.min_version"
	}
	return ""
}
