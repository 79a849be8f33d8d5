//go:build !linux

package group

import (
	"errors"
	"os"
	"syscall"
	"time"
)

var errLinux = errors.New("services need Linux")

// Group is implemented only on Linux.
type Group struct {
	name string
	kind Kind
	dir  *os.File
}

func New(string) (*Group, error)             { return nil, errLinux }
func Beside(string) *os.File                 { return nil }
func Resume(Saved) (*Group, error)           { return nil, errLinux }
func (g *Group) Saved() Saved                { return Saved{} }
func (g *Group) Add(int) error               { return errLinux }
func (g *Group) Freeze() error               { return errLinux }
func (g *Group) Thaw() error                 { return errLinux }
func (g *Group) Signal(syscall.Signal) error { return errLinux }
func (g *Group) Kill() error                 { return errLinux }
func (g *Group) Wait(time.Duration) bool     { return true }
func (g *Group) Processes() ([]int, error)   { return nil, errLinux }
func (g *Group) CPU() time.Duration          { return 0 }
func (g *Group) Memory() int64               { return 0 }
func (g *Group) Remove() error               { return errLinux }
