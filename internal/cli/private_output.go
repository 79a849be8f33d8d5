package cli

import (
	"fmt"
	"io"
)

// hideFromOthers removes the access of other users, if out is a file. A shell creates the target of a redirection
// with the umask, which usually lets everybody read it. The group keeps its access, because a service may need it.
func hideFromOthers(out io.Writer) error {
	file, ok := fileOf(out)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o007 == 0 {
		return nil
	}
	if err := file.Chmod(info.Mode().Perm() &^ 0o007); err != nil {
		return fmt.Errorf("every user could read the secret in the output file; write it to a file that you own: %w", err)
	}
	return nil
}
