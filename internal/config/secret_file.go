package config

// readSecretFile is like readWatchedFile, for a file that other users should not have access to.
func (d *decoder) readSecretFile(v value, what string) ([]byte, bool) {
	name := d.fileName(v)
	text, ok := d.readAndWatch(v, name, what)
	if ok {
		d.checkPrivate(v, name)
	}
	return text, ok
}

// checkPrivate warns if every user may read or change a file that holds a secret. Access for the
// group is allowed, because that is how a service reads a file that root owns.
func (d *decoder) checkPrivate(v value, name string) {
	info, err := d.stat(name)
	if err != nil || info.Mode()&0o006 == 0 {
		return
	}
	access := "read"
	if info.Mode()&0o004 == 0 {
		access = "change"
	}
	d.warn(v, CodeExposedSecret, "run chmod o-rw on it, and make sure that Roost's user or group owns it",
		"every user can %s the secret in %s (mode %#o)", access, name, info.Mode().Perm())
}
