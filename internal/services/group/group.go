// Package group tracks all processes of a program, including orphans, so that they can be frozen,
// thawed, measured and killed together.
//
// It creates a cgroup below the current one, using cgroup v2 or the v1 freezer. If that is not
// permitted, it finds the descendants in /proc and sends them signals. Signals are the last resort,
// because SIGSTOP is visible to a process's parent. The calling process becomes a subreaper, so
// orphans become its children; ReapOrphans reaps them.
//
// Freeze returns only when no process of the group is running, and Kill also kills frozen
// processes.
package group

import (
	"os"
	"time"
)

// Kind is the mechanism that tracks and controls a group's processes.
type Kind uint8

const (
	Signals Kind = iota
	Freezer      // cgroup v1 freezer
	Unified      // cgroup v2
)

func (k Kind) String() string {
	return [...]string{"signals", "control groups, version 1", "control groups, version 2"}[k]
}

// freezeTime is the timeout for freezing. A process that is blocked on disk I/O cannot be frozen.
const freezeTime = time.Second

// Saved is the state of a Group that is passed across execve.
type Saved struct {
	Name   string
	Kind   Kind
	Path   string // cgroup directory
	Leader int
	Known  map[int]uint64
	Ended  time.Duration // CPU time of processes that have exited

	Container bool
	Orphaned  bool // the supervisor that started the group has exited, so its members are not our descendants
}

// mark is the prefix of the environment variable that identifies a program's processes even after
// they leave their parent and session.
const mark = "ROOST_GROUP="

// Environment returns the NAME=VALUE entry that must be added to the program's environment.
func (g *Group) Environment() string { return mark + g.name }

// Dir returns the open cgroup directory in which to start the program, or nil if that is not
// supported. Remove closes it.
func (g *Group) Dir() *os.File { return g.dir }

// Kind returns the mechanism that the group uses.
func (g *Group) Kind() Kind { return g.kind }
