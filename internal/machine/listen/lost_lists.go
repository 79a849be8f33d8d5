package listen

// With "cat a.crl b.crl > all.crl", a missing file leaves a valid part that admits the revoked clients of a CA. So a file that
// was rewritten in place and has lost a list keeps its previous contents until Reread.

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki"
)

// reloadRevoked rereads the revocation lists, and reports whether they have changed. The caller holds mu.
func (c *Certs) reloadRevoked() (changed bool) {
	c.watch.Track(c.revoked.files)
	before := c.filesWithLostLists()
	var waiting []core.WaitingFile
	c.revoked.add = addRevokedBy(c.authorities.value)
	c.revoked.mustWait = func(name string, was, now []byte) bool {
		issuer := pki.LostList(was, now, c.authorities.value)
		if issuer == "" || !c.watch.WasRewrittenInPlace(name) {
			return false
		}
		f := core.WaitingFile{File: name, Since: time.Now(), Lifts: "the revocation list of " + issuer}
		if i := slices.IndexFunc(before, func(old core.WaitingFile) bool { return old.File == name }); i >= 0 {
			f.Since = before[i].Since
		} else {
			c.opts.Log.Warn("changed file waits for a reload; keeping its previous contents", "file", name, "cause", "it "+f.Cause(),
				"fix", "if it is complete, run 'roost reload'")
		}
		waiting = append(waiting, f)
		return true
	}
	changed = c.revoked.reload(c.opts.Log, c.watch)
	c.lostLists.Store(&waiting)
	return changed
}

func (c *Certs) filesWithLostLists() []core.WaitingFile {
	if files := c.lostLists.Load(); files != nil {
		return *files
	}
	return nil
}
