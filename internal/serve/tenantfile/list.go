package tenantfile

import (
	"bufio"
	"fmt"
	"io"

	"roost/internal/core"
)

// List returns a function that writes a pool's accepted list as the shortest valid file. If node is not "", the file has only
// the tenants whose data is there. If the pool has no accepted list, the error is a *core.ChangeError.
func (k *Keeper) List(id core.PoolID, node core.NodeID) (write func(io.Writer) error, err error) {
	k.Poll()
	k.mu.Lock()
	defer k.mu.Unlock()
	p, err := k.poolWithList(id)
	if err != nil {
		return nil, err
	}
	lines := k.own(p).Shortest(node)
	return func(to io.Writer) error {
		w := bufio.NewWriterSize(to, chunkSize)
		for line := range lines {
			text := AppendLine(w.AvailableBuffer(), p.settings.column(string(line.Tenant)), line.Node, line.Hold)
			if _, err := w.Write(append(text, '\n')); err != nil {
				return err
			}
		}
		return w.Flush()
	}, nil
}

func (k *Keeper) poolWithList(id core.PoolID) (*pool, error) {
	switch p := k.pools[id]; {
	case p == nil || p.settings.Path == "":
		return nil, &core.ChangeError{Code: core.CodeBadChange, Text: fmt.Sprintf("pool %s has no tenants file in effect", id)}
	case p.list == nil:
		return nil, &core.ChangeError{Code: core.CodeBadChange, Text: fmt.Sprintf("the tenants of pool %s are refused, because %s", id, p.fault)}
	default:
		return p, nil
	}
}
