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
