// Package format holds no code. Each subpackage parses or writes a format that several folders need, and does no I/O.
package format
