package problems

import "roost/internal/core"

// users reports the files of basic auth that cannot be read, or have invalid lines.
func (f *finder) users() {
	for _, p := range f.status.UsersProblems {
		report := f.warnf
		effect := "some users"
		if p.Unreadable {
			report = f.errorf
			effect = "all users"
		}
		report("users_file_unusable", core.Subject{Kind: KindBalancer, Name: p.File}, "Basic auth refuses %s of %s: %s", effect, p.File, p.Reason).
			since(p.Since).fix("To admit them again, %s.", p.Fix)
	}
}
