// Package group holds all processes of a program together, also those that left their parent: to freeze, thaw, count and end them.
//
// It makes a control group below its own, of version 2 or of version 1's freezer. Where it may not, it finds all descendants in /proc
// and sends them signals. This process becomes a subreaper: orphans become its children, and ReapOrphans collects them.
//
// Guarantee: Freeze returns when nothing of the group runs any more, and Kill reaches frozen ones, too.
//
// Trap: SIGSTOP is visible to a program's parent. So signals come last.
package group

import (
	"os"
	"time"
)

// Kind is how processes are held together.
type Kind uint8

const (
	Signals Kind = iota
	Freezer      // of control groups, version 1
	Unified      // control groups, version 2
)

func (k Kind) String() string {
	return [...]string{"signals", "control groups, version 1", "control groups, version 2"}[k]
}

// freezeTime is how long a process may take to freeze. One that waits for a disk can't.
const freezeTime = time.Second

// Saved is a Group for a process that takes this one's place by execve.
type Saved struct {
	Name   string
	Kind   Kind
	Path   string // of the control group
	Leader int
	Known  map[int]uint64
	Ended  time.Duration // CPU time of ended processes

	Container bool
}

// mark is in the environment of a program's processes, and tells whose they are when they have left their parent and its session.
const mark = "ROOST_GROUP="

// Environment belongs in the environment of the program.
func (g *Group) Environment() string { return mark + g.name }

// Dir is the control group's directory, for a program to be started in it; nil if that can't be done. Close is Remove's.
func (g *Group) Dir() *os.File { return g.dir }

// Kind tells how the processes are held together.
func (g *Group) Kind() Kind { return g.kind }
