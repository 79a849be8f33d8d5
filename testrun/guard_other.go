//go:build !linux

package main

import "errors"

// Only Linux lets a process adopt orphans, so elsewhere they go unnoticed.
func adoptOrphans() error { return nil }

func children() map[int]string { return nil }

func newNetwork() error { return errors.ErrUnsupported }
